using System.Globalization;
using System.Runtime.InteropServices;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Health.Findings;
using Regatta.Server.Kv;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.State;
using HotKeysRequest = Regatta.Protocol.V1Ext.HotKeysRequest;
using HotKeysResponse = Regatta.Protocol.V1Ext.HotKeysResponse;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>Serves the operators' status calls about this node and its tables. Thread-safe.</summary>
internal sealed class NodeStatusHandler(
    Authorizer access, NodeDirectory directory, IGroupHost groups, ServedTables served, SiteLeadership leadership,
    ReplicationAdmin following, NodeReadiness readiness, LoadReporter load, EpochGossip gossip, AccessFindings accessFindings,
    PeerRpcClient rpc, ServerOptions options, TimeProvider time)
{
    /// <summary>
    /// How many digits of the store id to show: enough to tell disks apart. Clients must not see the whole id, because it is part of the
    /// key that authenticates the site's nodes.
    /// </summary>
    private const int StoreIdDigitsShown = 8;

    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);

    private readonly DateTimeOffset _startedAt = time.GetUtcNow();

    /// <summary>Nodes that do not answer in time are left out.</summary>
    public async Task<HotKeysResponse> GetHotKeysAsync(Call call)
    {
        access.Authorize(call, RequiredAccess.ReadAll(AccessRule.AllTables));
        var others = await rpc.CallPeersAsync(new NodeRequest { HotKeys = new HotKeysRequest() }, PeerTimeout, call.Cancellation);
        return HotKeyTracker.Merge(
            [load.GetReport(), .. others.Select(static other => other.Response.HotKeys).OfType<HotKeysResponse>()]);
    }

    public StatusResponse Describe(Call call)
    {
        // Require read access to all tables, because the status includes content hashes that could be used to guess values.
        access.Authorize(call, RequiredAccess.ReadAll(AccessRule.AllTables));
        StatusResponse reply = new() { Id = Id, Version = ServerVersion.Current, Info = FormatInfo() };
        ServedTableSet tables = served.Snapshot;
        foreach (ServedTable table in tables.Tables)
        {
            GroupStatus status = table.Group.Status;
            reply.Tables.Add(table.Name, Describe(table, status));
            if (status.Fault is { } fault)
                reply.Errors.Add($"table '{table.Name}': {fault}");
        }
        reply.Errors.AddRange(tables.Faults.Values.Select(static fault => fault.Message));
        reply.Errors.AddRange(readiness.GetWarnings().ToMessages());
        reply.Errors.AddRange(gossip.GetWarnings());
        reply.Errors.AddRange(accessFindings.PendingRevocationWarnings());
        reply.Errors.AddRange(
            groups.ReplacedCopies.Where(static state => state.History.HasLostRevisions)
                .Select(static state => DescribeLostWrites(state.QuarantineDirectory, state.History)));
        return reply;
    }

    private static string DescribeDiscardedWrites(string directory, ReplacedHistory history) => string.Create(
        CultureInfo.InvariantCulture,
        $"table '{history.Table}': revisions {history.FirstRevision} to {history.LastRevision} were discarded at {history.At:u}, "
            + $"because the new leader site does not have them; `regatta site surplus` shows them; "
            + $"delete {directory} when you no longer need them, to clear this message");

    private static string DescribeLostWrites(string directory, ReplacedHistory history)
    {
        if (history.Epoch > 0)
            return DescribeDiscardedWrites(directory, history);
        return string.Create(
            CultureInfo.InvariantCulture,
            $"table '{history.Table}': revisions {history.FirstRevision} to {history.LastRevision} were lost at {history.At:u}, "
                + $"because older copies of data directories were restored; `regatta site surplus` at this node shows them; "
                + $"delete {directory} when you no longer need them, to clear this message");
    }

    private string Id => options.RaftNodeId.ToString(CultureInfo.InvariantCulture);

    private TableStatus Describe(ServedTable table, GroupStatus status) => new()
    {
        LogSize = status.LogBytes,
        DbSize = status.StoreBytes,
        Leader = status.LeaderNodeId.ToString(CultureInfo.InvariantCulture),
        RaftIndex = (ulong)status.CommitIndex,
        RaftTerm = (ulong)status.Term,
        RaftAppliedIndex = (ulong)status.Applied.Index,
        Revision = (ulong)status.Applied.Revision,
        HistoryId = CommandProtoMapper.Id(table.Incarnation.History),
        Incarnation = (ulong)table.Incarnation.Number,
        OldestRevision = (ulong)(status.OldestRevision == 0 ? status.Applied.Revision + 1 : status.OldestRevision),
        GroupId = (ulong)status.GroupId,
        ChainHash = WireBytes.EncodeHash(status.Applied.Chain.Value),
        LastLogIndex = (ulong)status.LastIndex,
        FirstLogIndex = (ulong)status.FirstIndex,
        DurableIndex = (ulong)status.FlushedIndex,
        Following = following.Describe(table),
    };

    private string FormatInfo() => string.Create(
        CultureInfo.InvariantCulture,
        $"{(leadership.IsLeaderSite ? "leader" : "follower")} site, history {directory.Identity.HistoryId:N}, "
        + $"store {directory.Identity.StoreId.ToString("N")[..StoreIdDigitsShown]}, data in {directory.Root} "
        + $"({FreeSpace.BytesAvailable(directory.Root)} bytes free), started {_startedAt:O}, {RuntimeInformation.FrameworkDescription}");
}
