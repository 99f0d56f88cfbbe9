using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Peer;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Leadership;

namespace Regatta.Server.Features.Releases;

/// <summary>Updates the ring tables to match the release state. Runs on any node of the leader site. Thread-safe.</summary>
internal sealed class RingTableUpdater(StagedTables staged, WriteGate gate, TimeProvider time)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);
    private static readonly TimeSpan TakeoverDelay = TimeSpan.FromSeconds(2);

    /// <summary>The revision at which each ring table is stuck, and the timestamp at which this node first noticed.</summary>
    private readonly ConditionalWeakTable<ServedTable, Tuple<long, long>> _laggingSince = [];

    /// <summary>Returns once all ring tables exist and reflect the given release state or a later one.</summary>
    /// <exception cref="ServerException">
    /// The table was replaced, or the deadline passed. In the latter case the release controller finishes the updates in the background.
    /// </exception>
    public async Task UpdateAllAsync(ServedTable table, Decision decision, CallDeadline deadline)
    {
        await Task.WhenAll(decision.Rings.Select(async target =>
        {
            while (!IsUpToDate(table, decision, target))
            {
                if (deadline.Token.IsCancellationRequested)
                {
                    throw deadline.ExpiredError(
                        $"the release step is recorded, but ring '{target.Name}' does not have it yet; "
                        + $"see `regatta release status {table.Name}`",
                        WriteOutcome.Applied);
                }

                if (staged.FindRing(table, target) is null)
                    await staged.TryWaitUntilAsync(table.Name, () => staged.FindRing(table, target) is not null, time, deadline.Token);
                else if (!await TryUpdateAsync(table, target.Name, deadline.Token))
                    await Task.Delay(RetryDelay, time, deadline.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }
        }));

        // The read barrier fails if a restore has replaced the table in the meantime. The loop above cannot detect that: the restored
        // table's rings would look up to date even if they lack this release step.
        if (await table.Group.ReadBarrierAsync(deadline.Token) is { Succeeded: false } failed)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"could not confirm that the command took effect ({failed.Reason?.TrimEnd('.')}); "
                + $"check `regatta release status {table.Name}` before you repeat the command");
        }
    }

    /// <summary>Tries once, and skips ring tables that do not exist yet.</summary>
    public Task TryUpdateAllAsync(ServedTable table, Decision decision, CancellationToken cancellationToken) => Task.WhenAll(
        decision.Rings.Where(ring => !IsUpToDate(table, decision, ring))
            .Select(ring => TryUpdateAsync(table, ring.Name, cancellationToken)));

    /// <summary>
    /// Like <see cref="TryUpdateAllAsync"/>, but updates a ring's table only after it has been out of date for <c>TakeoverDelay</c>. The
    /// node that changed the release state normally updates the rings itself, and the delay avoids duplicating its work.
    /// </summary>
    public Task TryUpdateOverdueAsync(ServedTable table, Decision decision, CancellationToken cancellationToken) => Task.WhenAll(
        decision.Rings.Where(ring => IsOverdue(table, decision, ring)).Select(ring => TryUpdateAsync(table, ring.Name, cancellationToken)));

    public bool IsUpToDate(ServedTable table, Decision decision, RingTarget target)
    {
        try
        {
            // Compare epochs and history breaks too. After a forced promotion, a ring table can refer to a higher revision of the release
            // state without including this one.
            return staged.FindRing(table, target) is { } ring && RingCommands.IsUpToDate(StagedTables.ReadRingState(ring), decision, target)
                && ring.Group.Reader.Epoch == table.Group.Reader.Epoch && table.Group.Reader.Break.Revision == decision.HistoryBreak;
        }
        catch (TableClosedException)
        {
            return false;
        }
    }

    private bool IsOverdue(ServedTable table, Decision decision, RingTarget target)
    {
        if (staged.FindRing(table, target) is not { Group.Reader.Revision: var revision } ring || IsUpToDate(table, decision, target))
            return false;
        if (!_laggingSince.TryGetValue(ring, out Tuple<long, long>? lag) || lag.Item1 != revision)
            _laggingSince.AddOrUpdate(ring, lag = new(revision, time.GetTimestamp()));
        return time.GetElapsedTime(lag.Item2) >= TakeoverDelay;
    }

    private async Task<bool> TryUpdateAsync(ServedTable table, string name, CancellationToken cancellationToken)
    {
        try
        {
            return PrepareRingCommand(table, name) is ({ } ring, { } command)
                && (await ring.Group.ProposeAsync(command, cancellationToken)).Result is ReplicatedResult { IsApplied: true };
        }
        catch (TableClosedException)
        {
            // One of the tables is being replaced by a snapshot.
            return false;
        }
    }

    private (ServedTable? Ring, ReleaseCommand? Command) PrepareRingCommand(ServedTable table, string name)
    {
        using StagedView view = StagedTables.OpenView(table);
        if (view.ReadDecision() is not { } decision || decision.Rings.FirstOrDefault(candidate => candidate.Name == name) is not { } target
            || staged.FindRing(table, target) is not { } ring || !gate.CanWrite(ring))
            return default;
        using StagedView ringView = StagedTables.OpenView(ring);
        return (ring, RingCommands.Update(view, decision, target, ringView, time.GetUtcNow()));
    }
}
