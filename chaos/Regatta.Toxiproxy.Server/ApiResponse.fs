namespace Regatta.Toxiproxy.Server

open System.Text

type internal ApiResponse = { Status: int; ContentType: string option; Body: byte array }

module internal ApiResponse =
    let private plainText = "text/plain; charset=utf-8"

    let json status body = { Status = status; ContentType = Some "application/json"; Body = body }
    let empty status = { Status = status; ContentType = None; Body = [||] }

    let text status (line: string) =
        { Status = status
          ContentType = Some plainText
          Body = Encoding.UTF8.GetBytes(line + "\n") }

    /// JSON, but with the content type text, as in the original.
    let error (value: ApiError) =
        { Status = value.Status
          ContentType = Some plainText
          Body = Array.append (Reply.error value) "\n"B }

    let version value =
        { json 200 (Reply.version value) with
            ContentType = Some "application/json;charset=utf-8" }

    /// This request's errors have the content type JSON.
    let populated (proxies, failure: ApiError option) =
        let status = failure |> Option.map _.Status |> Option.defaultValue 201
        json status (Reply.populated proxies failure)

    let ofResult (onOk: 'a -> ApiResponse) result =
        match result with
        | Ok value -> onOk value
        | Error value -> error value
