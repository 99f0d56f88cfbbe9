using Regatta.Protocol.V1Ext;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Watches;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>Makes this node's part of <c>regatta top</c>: its sampled calls, and what its clients hold. Thread-safe.</summary>
/// <param name="getConnectionCounts">Returns the given number of clients with the most connections, for each limit of connections.</param>
internal sealed class LoadReporter(
    Func<int, IEnumerable<(string Client, int Count)>> getConnectionCounts, HotKeyTracker hotKeys, WatchHub watches)
{
    public HotKeysResponse GetReport()
    {
        HotKeysResponse held = new();
        foreach ((string client, int count) in getConnectionCounts(HotKeyTracker.MaxReportedEntries))
            held.Clients.Add(new HotKey { Client = client.Abbreviate(), Connections = (uint)count });
        foreach ((string client, int count) in watches.Limit.GetLargestClients(HotKeyTracker.MaxReportedEntries))
            held.Clients.Add(new HotKey { Client = client.Abbreviate(), Watches = (uint)count });
        return HotKeyTracker.Merge([hotKeys.GetReport(), held]);
    }
}
