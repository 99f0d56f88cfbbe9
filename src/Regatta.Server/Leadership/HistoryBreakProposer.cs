using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Leadership;

/// <summary>
/// At the leader site: makes history breaks, which are jumps in a table's revision after a recovery. They ensure that the revision numbers
/// of lost writes are never reused. Thread-safe.
/// </summary>
/// <remarks>See docs/design/failover.md#history-breaks.</remarks>
internal sealed partial class HistoryBreakProposer(
    TableCatalogue catalogue, ServedTables served, WriteGate gate, EpochConflictTracker conflicts, TimeProvider time,
    ILogger<HistoryBreakProposer> logger)
{
    private const ulong MaxRevisionBump = 10_000_000_000_000;

    private static readonly ServerError UntrustedSiteError = ServerError.FailedPrecondition(
        "the follower site must discard revisions that the leader site does not have. This needs a history break, "
            + "which the follower site cannot request without the 'promote' right. If you trust the follower site, "
            + $"cause the break yourself: {EpochConflictTracker.Advice}, "
            + "even though it already leads. The break ends watches and locks");

    /// <summary>Returns the revision to which a history break should jump in order to get past a known revision.</summary>
    /// <param name="bump">An extra number of revisions to skip, from the operator's <c>--bump-revision</c>.</param>
    /// <exception cref="ServerException">The bump or the resulting revision is too high.</exception>
    public long GetBreakRevision(long revisionFloor, ulong bump)
    {
        ThrowIfBumpIsTooLarge(bump);
        if (revisionFloor <= HistoryBreak.MaxRequestedRevision
            && catalogue.NextBreakRevision(revisionFloor) + (long)bump is <= HistoryBreak.MaxRequestedRevision and var revision)
            return revision;
        throw ServerError.Invalid(
            $"cannot advance revisions that far: they would exceed the maximum of {HistoryBreak.MaxRequestedRevision}").ToException();
    }

    public static void ThrowIfBumpIsTooLarge(ulong bump)
    {
        if (bump > MaxRevisionBump)
            throw ServerError.Invalid($"bump_revision must be at most {MaxRevisionBump}, not {bump}").ToException();
    }

    /// <summary>Throws unless every table can have a history break with this <c>--bump-revision</c>, which may be 0.</summary>
    public void ValidateBump(ulong bump)
    {
        ThrowIfClockIsWrong(bump);
        if (bump > 0)
            _ = GetBreakRevision(served.Snapshot.Tables.Select(static table => table.Group.Reader.Revision).DefaultIfEmpty().Max(), bump);
    }

    /// <summary>
    /// Throws if the clock is implausible and no <c>--bump-revision</c> was given. Without that option, a recovery relies on the clock to
    /// choose a revision above all lost ones.
    /// </summary>
    /// <exception cref="ServerException">This node's clock is certainly wrong.</exception>
    public void ThrowIfClockIsWrong(ulong bump)
    {
        if (bump != 0)
            return;
        DateTimeOffset now = time.GetUtcNow();
        if (!RevisionClock.IsInRange(now))
        {
            throw ServerError.FailedPrecondition(
                $"this node's clock shows the year {now.Year}, which must be wrong. "
                    + "A recovery computes the next revision from the time, so that lost revision numbers are not reused; "
                    + "set the clock, or promote or restore with --bump-revision COUNT, above every revision that clients have seen")
                .ToException();
        }
    }

    /// <summary>
    /// Ensures that the table has a history break past the given revision. Another site is discarding its writes up to that revision, and
    /// their revision numbers must not be reused.
    /// </summary>
    /// <param name="mayBreak">
    /// Whether a new break is allowed. False if the requesting site is untrusted, because a break ends all locks and watches of the table.
    /// </param>
    /// <exception cref="ServerException">The break was refused, or timed out.</exception>
    public Task EnsureBreakAboveAsync(ServedTable table, ulong revision, bool mayBreak, CallDeadline deadline)
    {
        return EnsureBreakAsync(table, revision, ChooseTarget, deadline);

        long ChooseTarget(long known)
        {
            if (!mayBreak)
                throw RefuseUntrustedSite();
            return GetBreakRevision(known, bump: 0);
        }
    }

    /// <summary>Ensures that a staged table has a history break past the highest revision of its rings.</summary>
    /// <exception cref="ServerException">The break was refused, or timed out.</exception>
    public Task EnsureBreakAboveRingsAsync(ServedTable table, long revision, CallDeadline deadline) =>
        EnsureBreakAsync(table, (ulong)revision, HistoryBreak.ChooseNearestRevision, deadline);

    public async Task<ProposalOutcome> ProposeAsync(
        string table, ITableGroup group, BreakCommand command, CancellationToken cancellationToken)
    {
        await Task.Delay(
            HistoryBreak.GetProposalDelay(command.TargetRevision, time.GetUtcNow(), catalogue.TotalRevisionBump), time, cancellationToken)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        ProposalOutcome outcome = await group.ProposeAsync(command, cancellationToken);
        if (outcome.Result is ReplicatedResult { IsApplied: true })
            LogBreak(table, command.TargetRevision);
        return outcome;
    }

    /// <param name="chooseTarget">Returns the revision to jump to, given the highest one that the break must skip.</param>
    private async Task EnsureBreakAsync(ServedTable table, ulong revision, Func<long, long> chooseTarget, CallDeadline deadline)
    {
        // A watch that saw the last discarded write resumes at revision + 1. The history break must come after that, so that the watch runs
        // into it.
        long next = (long)Math.Min(revision, long.MaxValue - 1) + 1;
        await table.Group.BarrierBeforeWriteAsync(deadline);
        while (true)
        {
            long lastBreak = table.Group.Reader.Break.Revision;
            if (lastBreak > next)
                break;
            gate.ThrowUnlessWritable(table);
            long target = chooseTarget(Math.Max(next, table.Group.Reader.Revision));
            ProposalOutcome outcome = await ProposeAsync(
                table.Name, table.Group, new BreakCommand(target, default, table.Incarnation) { PreviousBreakRevision = lastBreak },
                deadline.Token);
            if (outcome.Result is null)
                throw RaftErrors.FromProposal(outcome, deadline);
        }
    }

    private ServerException RefuseUntrustedSite()
    {
        conflicts.Record($"a site without the right 'promote' asks for a history break; if you trust it, {EpochConflictTracker.Advice}");
        return UntrustedSiteError.ToException();
    }

    [LoggerMessage(LogLevel.Information, "History break in table {Table}: it continues at revision {Revision}")]
    private partial void LogBreak(string table, long revision);
}
