namespace Regatta.Toxiproxy.Server

open System
open System.Threading.Tasks

/// The routes of the API. Not thread-safe.
[<Sealed>]
type internal Routes(proxies: Proxies, version: string) =
    let respond response = Task.FromResult<ApiResponse> response
    let proxyJson status = Reply.proxy >> ApiResponse.json status
    let toxicJson = Reply.toxic >> ApiResponse.json 200

    let onProxy name (handle: Proxy -> Task<ApiResponse>) =
        match proxies.Find name with
        | Ok proxy -> handle proxy
        | Error error -> respond (ApiResponse.error error)

    let onToxic name toxic (handle: Proxy -> Toxic -> ApiResponse) =
        onProxy name (fun proxy ->
            match proxy.Toxics.Find toxic with
            | Some toxic -> respond (handle proxy toxic)
            | None -> respond (ApiResponse.error ApiError.toxicNotFound))

    let create body =
        task {
            let! created = Requests.proxyToCreate body |> bindAsync proxies.CreateAsync
            return ApiResponse.ofResult (proxyJson 201) created
        }

    let updateProxy body (proxy: Proxy) =
        task {
            let! updated = Requests.proxyUpdate proxy body |> bindAsync proxy.UpdateAsync
            return ApiResponse.ofResult (fun () -> proxyJson 200 proxy) updated
        }

    let deleteProxy proxy =
        task {
            do! proxies.RemoveAsync proxy
            return ApiResponse.empty 204
        }

    let populate body =
        task {
            match Requests.proxiesToPopulate body with
            | Error error -> return ApiResponse.populated ([], Some error)
            | Ok inputs ->
                let! outcome = proxies.PopulateAsync inputs
                return ApiResponse.populated outcome
        }

    let reset () =
        task {
            let! outcome = proxies.ResetAsync()
            return ApiResponse.ofResult (fun () -> ApiResponse.empty 204) outcome
        }

    let addToxic body (proxy: Proxy) =
        let exists name = (proxy.Toxics.Find name).IsSome

        Requests.toxicToAdd exists body
        |> ApiResponse.ofResult (fun toxic ->
            proxy.Toxics.Add toxic
            toxicJson toxic)
        |> respond

    let updateToxic body (proxy: Proxy) toxic =
        Requests.toxicUpdate toxic body
        |> ApiResponse.ofResult (fun updated ->
            proxy.Toxics.Update updated
            toxicJson updated)

    let removeToxic (proxy: Proxy) (toxic: Toxic) =
        proxy.Toxics.Remove toxic
        ApiResponse.empty 204

    /// The methods of a path with their handlers; None if the path does not exist.
    let methods (path: string list) : (string * (byte array -> Task<ApiResponse>)) list option =
        match path with
        | [ "version" ] -> Some [ "GET", (fun _ -> respond (ApiResponse.version version)) ]
        | [ "reset" ] -> Some [ "POST", (fun _ -> reset ()) ]
        | [ "populate" ] -> Some [ "POST", populate ]
        | [ "proxies" ] -> Some [ "GET", (fun _ -> respond (ApiResponse.json 200 (Reply.proxies proxies.All))); "POST", create ]
        | [ "proxies"; name ] when name <> "" ->
            let update body = onProxy name (updateProxy body)

            Some
                [ "GET", (fun _ -> onProxy name (proxyJson 200 >> respond))
                  "POST", update
                  "PATCH", update
                  "DELETE", (fun _ -> onProxy name deleteProxy) ]
        | [ "proxies"; name; "toxics" ] when name <> "" ->
            Some
                [ "GET", (fun _ -> onProxy name (fun proxy -> respond (ApiResponse.json 200 (Reply.toxics proxy.Toxics.All))))
                  "POST", (fun body -> onProxy name (addToxic body)) ]
        | [ "proxies"; name; "toxics"; toxic ] when name <> "" && toxic <> "" ->
            let update body = onToxic name toxic (updateToxic body)

            Some
                [ "GET", (fun _ -> onToxic name toxic (fun _ found -> toxicJson found))
                  "POST", update
                  "PATCH", update
                  "DELETE", (fun _ -> onToxic name toxic removeToxic) ]
        | _ -> None

    /// `path` is the request's path, decoded and split at its slashes.
    member _.HandleAsync(method: string, path: string list, userAgent: string, body: byte array) =
        match methods path with
        | None -> respond (ApiResponse.text 404 "404 page not found")
        | Some handlers ->
            match List.tryFind (fun (name, _) -> name = method) handlers with
            | None -> respond (ApiResponse.empty 405)
            // As in the original: refuses browsers, so that web pages cannot use the API.
            | Some _ when userAgent.StartsWith("Mozilla/", StringComparison.Ordinal) ->
                respond (ApiResponse.text 403 "User agent not allowed")
            | Some(_, handle) -> handle body
