namespace Regatta.Toxiproxy.Server

open System
open System.Collections.Generic

/// All proxies of a server, and the operations of the API. Not thread-safe.
[<Sealed>]
type internal Proxies(seed: int) =
    let proxies = SortedDictionary<string, Proxy> StringComparer.Ordinal

    let create (input: ProxyInput) = Proxy(input.Name, input.Listen, input.Upstream, Seed.ofName seed input.Name)

    let startAsync (input: ProxyInput) =
        task {
            let proxy = create input
            let! started = if input.Enabled then proxy.StartAsync() else task { return Ok() }

            match started with
            | Error error -> return Error error
            | Ok() ->
                proxies[input.Name] <- proxy
                return Ok proxy
        }

    /// As in the original, a proxy with the same addresses is kept, enabled or not.
    let upsertAsync (input: ProxyInput) =
        task {
            match proxies.TryGetValue input.Name with
            | true, existing ->
                match! existing.DiffersAsync(input.Listen, input.Upstream) with
                | Error error -> return Error error
                | Ok false -> return Ok existing
                | Ok true ->
                    do! existing.StopAsync()
                    return! startAsync input
            | _ -> return! startAsync input
        }

    member _.All = List.ofSeq proxies.Values

    member _.Find name =
        match proxies.TryGetValue name with
        | true, proxy -> Ok proxy
        | _ -> Error ApiError.proxyNotFound

    member _.CreateAsync(input: ProxyInput) =
        task { if proxies.ContainsKey input.Name then return Error ApiError.proxyAlreadyExists else return! startAsync input }

    member _.RemoveAsync(proxy: Proxy) =
        task {
            do! proxy.StopAsync()
            proxies.Remove proxy.Name |> ignore
        }

    /// The created or existing proxies, and the error that ended it.
    member _.PopulateAsync(inputs: ProxyInput list) =
        task {
            let created = List<Proxy>()
            let mutable failure = None
            let mutable rest = inputs

            while failure.IsNone && not rest.IsEmpty do
                match! upsertAsync rest.Head with
                | Ok proxy -> created.Add proxy
                | Error error -> failure <- Some error

                rest <- rest.Tail

            return List.ofSeq created, failure
        }

    /// Stops at the first proxy that cannot listen.
    member proxies.ResetAsync() =
        task {
            let mutable outcome = Ok()
            let mutable rest = proxies.All

            while Result.isOk outcome && not rest.IsEmpty do
                let! started = rest.Head.StartAsync()
                if Result.isOk started then rest.Head.Toxics.Clear()
                outcome <- started
                rest <- rest.Tail

            return outcome
        }

    member proxies.StopAsync() =
        task {
            for proxy in proxies.All do
                do! proxy.StopAsync()
        }
