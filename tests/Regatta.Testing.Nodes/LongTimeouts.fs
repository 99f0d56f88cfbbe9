/// Settings for nodes that have just started on a busy machine.
module Regatta.Testing.Nodes.LongTimeouts

open System
open Regatta.Client

/// The .NET client's options for these endpoints, with long timeouts.
let options (endpoints: string) =
    let timeout = TimeSpan.FromMinutes 2.
    ClientOptions(Endpoints = (ClientOptions.Of endpoints).Endpoints, Timeout = timeout, ConnectTimeout = timeout)
