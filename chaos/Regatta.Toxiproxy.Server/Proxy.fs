namespace Regatta.Toxiproxy.Server

/// The properties of a new proxy.
type internal ProxyInput = { Name: string; Listen: string; Upstream: string; Enabled: bool }

/// A proxy: forwards connections from one address to another one through toxics. Not thread-safe.
[<Sealed>]
type internal Proxy(name: string, listen: string, upstream: string, seed: int) =
    let toxics = ToxicChain seed
    let mutable listener: Listener option = None

    member _.Name = name
    member val Listen = listen with get, set
    member val Upstream = upstream with get, set
    member _.Enabled = listener.IsSome
    member _.Toxics = toxics

    /// Starts listening if it does not yet.
    member proxy.StartAsync() =
        task {
            if proxy.Enabled then
                return Ok()
            else
                match! Address.resolveAsync proxy.Listen with
                | Error reason -> return Error(ApiError.cannotListen $"listen tcp: {reason}")
                | Ok address ->
                    match Listener.Start(address, proxy.Upstream, toxics) with
                    | Error reason -> return Error(ApiError.cannotListen reason)
                    | Ok started ->
                        listener <- Some started
                        proxy.Listen <- started.Address
                        return Ok()
        }

    /// Closes the listener and all connections. Keeps the toxics.
    member _.StopAsync() =
        task {
            match listener with
            | None -> ()
            | Some running ->
                listener <- None
                do! running.StopAsync()
        }

    /// Whether the addresses differ. Port 0 always does.
    member proxy.DiffersAsync(listen: string, upstream: string) =
        task {
            match! Address.resolveAsync listen with
            | Error reason -> return Error(ApiError.cannotListen reason)
            | Ok resolved -> return Ok(proxy.Listen <> string resolved || proxy.Upstream <> upstream)
        }

    /// New addresses first stop the proxy. If it cannot listen at the new one, it stays stopped and keeps the new addresses.
    member proxy.UpdateAsync(input: ProxyInput) =
        task {
            match! proxy.DiffersAsync(input.Listen, input.Upstream) with
            | Error error -> return Error error
            | Ok differs ->
                if differs then
                    do! proxy.StopAsync()
                    proxy.Listen <- input.Listen
                    proxy.Upstream <- input.Upstream

                if input.Enabled then
                    return! proxy.StartAsync()
                else
                    do! proxy.StopAsync()
                    return Ok()
        }
