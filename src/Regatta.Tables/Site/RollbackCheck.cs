using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// Finds out whether this node's disk has gone back to an older state, as from a volume snapshot. The node asks each peer how far the disk
/// had come, before it handles any message of that peer. Afterwards it keeps the peer's <see cref="PeerDiskMemory"/> up to date.
/// Thread-safe.
/// </summary>
/// <remarks>
/// Invariant: what a peer remembers &lt;= what the disk has synced. The actions are <c>Tell</c> and <c>Notice</c> of
/// tla/TableRaftRestored.tla. See docs/design/failover.md#a-disk-that-went-back.
/// </remarks>
internal sealed partial class RollbackCheck(DiskPosition disk, SiteMembers members, TimeProvider time, ILogger<RollbackCheck> logger)
    : IAsyncDisposable
{
    /// <summary>A peer that runs dials this node again within a second.</summary>
    private static readonly TimeSpan StartupWait = TimeSpan.FromSeconds(1.5);

    private static readonly TimeSpan ReportTimeout = TimeSpan.FromSeconds(1);

    private readonly Lock _gate = new();
    private readonly ConcurrentDictionary<long, Task> _checksByPeer = new();
    private readonly ConcurrentDictionary<long, (object? Connection, long Position)> _reportsByPeer = new();
    private readonly TaskCompletionSource _found = NewSignal();
    private readonly CancellationTokenSource _stopping = new();
    private TaskCompletionSource _connectionChanged = NewSignal();
    private volatile bool _hasHadLeader;

    /// <summary>Whether a peer remembers a later state of this disk. The node then handles no more messages, and must recover.</summary>
    public bool HasFoundRollback => _found.Task.IsCompleted;

    /// <summary>Whether this node may handle the peer's messages. Never blocks.</summary>
    public bool HasPassed(long peer) => GetCheck(peer).IsCompletedSuccessfully && !HasFoundRollback;

    /// <summary>Completes when this node may handle the peer's messages.</summary>
    /// <exception cref="IOException">The disk has gone back.</exception>
    public async Task WaitUntilPassedAsync(long peer, CancellationToken cancellationToken)
    {
        await GetCheck(peer).WaitAsync(cancellationToken).ConfigureAwait(false);
        if (HasFoundRollback)
            throw new IOException("the node's disk has gone back to an older state");
    }

    /// <summary>Waits briefly for all peers, so that one that does not know cannot get a vote before one that knows has answered.</summary>
    public async Task AskRunningPeersAsync(CancellationToken cancellationToken)
    {
        Task answered = Task.WhenAny(Task.WhenAll(members.Peers.Select(peer => GetCheck(peer.NodeId))), _found.Task);
        await answered.WaitAsync(StartupWait, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        cancellationToken.ThrowIfCancellationRequested();
        await ReportAsync().ConfigureAwait(false);
    }

    /// <summary>Tells the peers how far the disk has come, unless they know. Takes at most a second; never throws.</summary>
    public Task ReportAsync()
    {
        // An empty disk has promised nothing, so it does not replace the node's former one yet. That may only be unmounted.
        if (disk.IsEmpty)
            return Task.CompletedTask;
        // A report overwrites what the peer remembers, so the check comes first.
        return Task.WhenAll(members.Peers.Where(peer => HasPassed(peer.NodeId) && peer.IsConnected).Select(ReportAsync));
    }

    /// <summary>
    /// Call this when a group on this node has a leader. The disk may then have acknowledged new entries, so the node keeps it whatever a
    /// peer says. Each table's comparison with its leader finds and quarantines what the site has lost.
    /// </summary>
    public void OnLeaderFound() => _hasHadLeader = true;

    public void OnConnectionChanged() => Interlocked.Exchange(ref _connectionChanged, NewSignal()).SetResult();

    public async ValueTask DisposeAsync()
    {
        await _stopping.CancelAsync().ConfigureAwait(false);
        await Task.WhenAll(_checksByPeer.Values).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _stopping.Dispose();
    }

    private static TaskCompletionSource NewSignal() => new(TaskCreationOptions.RunContinuationsAsynchronously);

    private Task GetCheck(long peer)
    {
        if (_checksByPeer.TryGetValue(peer, out Task? check))
            return check;
        // Without the lock, two callers could each start a check.
        lock (_gate)
            return _checksByPeer.GetOrAdd(peer, static (id, self) => self.CheckAsync(id), this);
    }

    private async Task CheckAsync(long peer)
    {
        long remembered = await AskAsync(peer, _stopping.Token).ConfigureAwait(false);
        if (remembered <= disk.AtOpen)
            return;
        // With two nodes, the other one has every committed entry and every vote that counted, and this one could not recover from it.
        if (_hasHadLeader || members.Ids.Length < 3)
        {
            LogKept(peer);
            return;
        }

        if (_found.TrySetResult())
            LogFound(peer);
    }

    private async Task<long> AskAsync(long peer, CancellationToken cancellationToken)
    {
        while (true)
        {
            Task changed = Volatile.Read(ref _connectionChanged).Task;
            try
            {
                return await PeerDiskMemory.ExchangeAsync(members.GetPeer(peer)!, disk.Id, 0, cancellationToken).ConfigureAwait(false);
            }
            catch (PeerUnavailableException)
            {
                await changed.WaitAsync(cancellationToken).ConfigureAwait(false);
            }
        }
    }

    private async Task ReportAsync(IPeer peer)
    {
        using TimeLimit timeout = new(ReportTimeout, time);
        try
        {
            (object? Connection, long Position) report = (peer.Connection, await disk.GetCurrentAsync(timeout.Token).ConfigureAwait(false));
            if (_reportsByPeer.GetValueOrDefault(peer.NodeId) == report)
                return;
            await PeerDiskMemory.ExchangeAsync(peer, disk.Id, report.Position, timeout.Token).ConfigureAwait(false);
            _reportsByPeer[peer.NodeId] = report;
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            // The next report follows within a second.
        }
    }

    [LoggerMessage(LogLevel.Error,
        "Disk has gone back: node {Peer} remembers a later state of this data directory, so it comes from an older snapshot or image. "
            + "This node recovers before it votes")]
    private partial void LogFound(long peer);

    [LoggerMessage(LogLevel.Warning,
        "Disk has gone back: node {Peer} remembers a later state of this data directory, which is in use already. "
            + "`regatta status` reports the writes that the site has lost, if there are any")]
    private partial void LogKept(long peer);
}
