module Regatta.Server.Tests.SampleReports

open System
open Regatta.Protocol.Replication
open Regatta.Protocol.V1Ext
open Regatta.Replication

/// The report of a healthy follower site with a new id.
let healthyReport (name: string) =
    SiteReport(
        Id = CommandProtoMapper.Id(Guid.NewGuid()),
        Name = name,
        Endpoint = $"https://{name}.example:8443",
        AgeMs = 0UL,
        Nodes = 1u,
        NodesConnected = 1u,
        Tables = 200u,
        StalenessMs = 300UL
    )
