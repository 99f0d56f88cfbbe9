using Regatta.Server.Health.Checks;
using Regatta.Server.Health.Reports;
using Regatta.Server.Peers;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>Gives other nodes this node's health, its load and the sites' reports that it has.</summary>
internal sealed class HealthPeerHandler(NodeHealthCheck check, LoadReporter load, PeerReportSync reports) : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.Health, _ => new() { Health = check.Run() }),
        new(Kind.HotKeys, _ => new() { HotKeys = load.GetReport() }),
        new(Kind.Reports, request => new() { Reports = reports.Handle(request.Reports) }),
    ];
}
