/// Parses the bodies of requests.
module internal Regatta.Toxiproxy.Server.Requests

open System.Text.Json

let private orBadBody parsed = Result.mapError ApiError.badBody parsed

let private readProxy (fallback: ProxyInput) body =
    orBadBody (
        result {
            let! name = Body.text "name" fallback.Name body
            let! listen = Body.text "listen" fallback.Listen body
            let! upstream = Body.text "upstream" fallback.Upstream body
            let! enabled = Body.flag "enabled" fallback.Enabled body
            return { Name = name; Listen = listen; Upstream = upstream; Enabled = enabled }
        }
    )

let private newProxy = { Name = ""; Listen = ""; Upstream = ""; Enabled = true }

/// `position`: the position in a list, for errors.
let private validate position (proxy: ProxyInput) =
    if proxy.Name = "" then Error(ApiError.missingField $"name{position}")
    elif proxy.Upstream = "" then Error(ApiError.missingField $"upstream{position}")
    else Ok proxy

let proxyToCreate body =
    result {
        let! json = orBadBody (Body.parse body)
        let! proxy = readProxy newProxy json
        return! validate "" proxy
    }

/// The name in the body is ignored.
let proxyUpdate (proxy: Proxy) body =
    result {
        let! json = orBadBody (Body.parse body)

        return!
            readProxy
                { Name = proxy.Name
                  Listen = proxy.Listen
                  Upstream = proxy.Upstream
                  Enabled = proxy.Enabled }
                json
    }

/// The values of all results, or the first error.
let private sequence (results: Result<'a, ApiError> list) =
    List.foldBack (fun item rest -> Result.bind (fun value -> Result.map (fun values -> value :: values) rest) item) results (Ok [])

/// All are parsed before any is validated.
let proxiesToPopulate body =
    result {
        let! json = orBadBody (Body.parse body)
        let! items = orBadBody (Body.items json)
        let! proxies = sequence (items |> List.map (readProxy newProxy))
        return! sequence (proxies |> List.mapi (fun i proxy -> validate $" at proxy {i + 1}" proxy))
    }

/// Parses attributes, with those of `kind` as defaults.
let private readAttributes kind (attributes: JsonElement option) =
    let integer name fallback =
        match attributes with
        | None -> Ok fallback
        | Some attributes -> orBadBody (Body.integer name fallback attributes)

    match kind with
    | Kind.Latency(latency, jitter) ->
        result {
            let! latency = integer "latency" latency
            let! jitter = integer "jitter" jitter
            return Kind.Latency(latency, jitter)
        }
    | Kind.Bandwidth rate ->
        result {
            let! rate = integer "rate" rate
            // The original accepts it, and fails at the first byte.
            if rate < 0L then return! Error(ApiError.badBody "rate must not be negative")
            return Kind.Bandwidth rate
        }
    | Kind.SlowClose delay -> integer "delay" delay |> Result.map Kind.SlowClose
    | Kind.Timeout timeout -> integer "timeout" timeout |> Result.map Kind.Timeout
    | Kind.ResetPeer timeout -> integer "timeout" timeout |> Result.map Kind.ResetPeer
    | Kind.Slicer(average, variation, delay) ->
        result {
            let! average = integer "average_size" average
            let! variation = integer "size_variation" variation
            let! delay = integer "delay" delay
            return Kind.Slicer(average, variation, delay)
        }
    | Kind.LimitData bytes -> integer "bytes" bytes |> Result.map Kind.LimitData
    | Kind.Noop -> Ok Kind.Noop

let private kindOf name =
    match name with
    | "latency" -> Ok(Kind.Latency(0L, 0L))
    | "bandwidth" -> Ok(Kind.Bandwidth 0L)
    | "slow_close" -> Ok(Kind.SlowClose 0L)
    | "timeout" -> Ok(Kind.Timeout 0L)
    | "reset_peer" -> Ok(Kind.ResetPeer 0L)
    | "slicer" -> Ok(Kind.Slicer(0L, 0L, 0L))
    | "limit_data" -> Ok(Kind.LimitData 0L)
    | "noop" -> Ok Kind.Noop
    | _ -> Error ApiError.invalidToxicType

let private directionOf (stream: string) =
    match stream.ToLowerInvariant() with
    | "upstream" -> Ok Direction.Upstream
    | "downstream" -> Ok Direction.Downstream
    | _ -> Error ApiError.invalidStream

/// Errors have the original's order; `exists` returns whether there is a toxic with a name.
let toxicToAdd (exists: string -> bool) body =
    result {
        let! json = orBadBody (Body.parse body)
        let! name = orBadBody (Body.text "name" "" json)
        let! kindName = orBadBody (Body.text "type" "" json)
        let! stream = orBadBody (Body.text "stream" "downstream" json)
        let! toxicity = orBadBody (Body.number "toxicity" 1.0f json)
        let! attributes = orBadBody (Body.inner "attributes" json)
        let! direction = directionOf stream
        let! kind = kindOf kindName
        let name = if name = "" then $"{kindName}_{stream}" else name
        if exists name then return! Error ApiError.toxicAlreadyExists
        let! kind = readAttributes kind attributes

        return { Name = name; Kind = kind; Stream = stream; Direction = direction; Toxicity = toxicity }
    }

/// Missing attributes are not changed, nor are name, type and stream, whatever the body contains.
let toxicUpdate (toxic: Toxic) body =
    result {
        let! json = orBadBody (Body.parse body)
        let! attributes = orBadBody (Body.inner "attributes" json)
        let! toxicity = orBadBody (Body.number "toxicity" toxic.Toxicity json)
        let! kind = readAttributes toxic.Kind attributes
        return { toxic with Kind = kind; Toxicity = toxicity }
    }
