module Regatta.Testing.NodeHttp

open System.Net.Http
open Regatta.Security.Connections

/// A handler for nodes that may close their port at any moment. The framework's own throws a bare SocketException if a connection is
/// reset just after it was accepted. This one reports that as HttpRequestException, like a refusal.
let createHandler () : SocketsHttpHandler = HttpHandlers.Create null

/// The same, for nodes of any CA.
let createTrustingHandler () =
    let handler = createHandler ()
    handler.SslOptions.RemoteCertificateValidationCallback <- fun _ _ _ _ -> true
    handler
