using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Members;
using Regatta.Tables;

namespace Regatta.Server.Sites;

/// <summary>
/// At the leader site: makes history breaks, the jumps of a table's revisions after a recovery. With them a revision never gets a second
/// meaning. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0034.</remarks>
internal sealed partial class HistoryBreaks(TableCatalogue catalogue, SiteNodes nodes, ILogger<HistoryBreaks> logger)
{
    private const ulong LargestBump = 1_000_000_000_000_000;

    private static readonly ServerError TooHigh = ServerError.Invalid(
        $"bump_revision must be at most {LargestBump}, and revisions must stay below {HistoryBreak.HighestRequested}");

    /// <summary>Whether the nodes of this site can read breaks.</summary>
    public FeatureCheck Support { get; } = new(nodes, FeatureLevel.Recovery, "history breaks");

    /// <summary>The revision for a break above a known one.</summary>
    /// <param name="bump">What the operator adds.</param>
    /// <exception cref="ServerException">It would be too high.</exception>
    public long Above(long known, ulong bump) =>
        bump <= LargestBump && known <= HistoryBreak.HighestRequested && catalogue.BreakAbove(known) + (long)bump is var revision
            && revision <= HistoryBreak.HighestRequested
            ? revision
            : throw TooHigh.ToException();

    /// <summary>Completes when the table has a break above a revision that another site gives up.</summary>
    /// <exception cref="ServerException">It is refused, or was not done in time.</exception>
    public async Task EnsureAboveAsync(ServedTable table, ulong revision, CallDeadline deadline)
    {
        long given = (long)Math.Min(revision, long.MaxValue);
        await table.Group.BarrierBeforeWriteAsync(deadline);
        for (long latest = table.Group.Reader.Break.Revision; latest <= given; latest = table.Group.Reader.Break.Revision)
        {
            BreakCommand command = new(Above(Math.Max(given, table.Group.Reader.Revision), bump: 0), default, table.Incarnation);
            ProposalOutcome outcome = await ProposeAsync(table.Name, table.Group, command with { After = latest }, deadline.Token);
            if (outcome.Result is null)
                throw Failures.Proposal(outcome, deadline);
            // Unless another break came first, the table no longer accepts this site's writes.
            if (table.Group.Reader.Break.Revision == latest)
                throw ServerError.NotLeaderSite.ToException();
        }
    }

    /// <exception cref="ServerException">A node of this site runs an older version.</exception>
    public async Task<ProposalOutcome> ProposeAsync(
        string table, ITableGroup group, BreakCommand command, CancellationToken cancellationToken)
    {
        await Support.EnsureAsync(cancellationToken);
        ProposalOutcome outcome = await group.ProposeAsync(command, cancellationToken);
        if (outcome.Result is ReplicatedResult { IsApplied: true })
            LogBreak(table, command.Revision);
        return outcome;
    }

    [LoggerMessage(LogLevel.Information,
        "History break in table {Table}: it continues at revision {Revision}, and its watches end as compacted")]
    private partial void LogBreak(string table, long revision);
}
