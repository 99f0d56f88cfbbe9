/// A blocking HTTP client that accepts gzip, and sends paths exactly as they are given.
module Web

open System
open System.Net
open System.Net.Http
open System.Text.Json
open Workspace

type Response =
    { Status: int
      ETag: string
      Text: string }

    member response.EventId = string (JsonElement.Parse(response.Text).GetProperty "event_id")

let private client =
    new HttpClient(new SocketsHttpHandler(UseProxy = false, MaxResponseDrainSize = 0, AutomaticDecompression = DecompressionMethods.GZip))

/// Returns when the headers of the response have arrived.
let start (verb: HttpMethod) (url: string) (headers: (string * string) list) (body: HttpContent | null) =
    let exact = UriCreationOptions(DangerousDisablePathAndQueryCanonicalization = true)
    use request = new HttpRequestMessage(verb, Uri(url, &exact), Content = body)

    for name, value in headers do
        request.Headers.Add(name, value)

    wait (client.SendAsync(request, HttpCompletionOption.ResponseHeadersRead))

let send verb url headers body =
    use response = start verb url headers body

    { Status = int response.StatusCode
      ETag = $"{response.Headers.ETag}"
      Text = wait (response.Content.ReadAsStringAsync()) }

let get url headers = send HttpMethod.Get url headers null
let put url headers (value: string) = send HttpMethod.Put url headers (new StringContent(value))

/// The status of a GET, which may be a stream.
let status url headers =
    use response = start HttpMethod.Get url headers null
    int response.StatusCode
