using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Guards;
using Regatta.Server.Features.Releases.Webhooks;
using Regatta.Server.Health.Reports;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Features.Releases;

/// <summary>Refuses a release or plan that the site could not carry out, before anything is written. Thread-safe.</summary>
internal sealed class ReleaseAdmission(
    ServedTables served, TableCapacityCheck tables, SiteHealthQueries reports, IGroupHost groups, TxnWorkLimiter cost,
    ServerOptions options, TimeProvider time)
{
    // How long to wait for a site's first report before rejecting a plan that needs the site. A newly started site reports within about two
    // seconds.
    private static readonly TimeSpan FirstSiteReportTimeout = TimeSpan.FromSeconds(4);
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(100);

    /// <param name="plan">Must be valid according to <see cref="ReleasePlanValidator.Validate"/>.</param>
    public async Task AdmitPlanAsync(string table, ReleasePlan plan, CallDeadline deadline)
    {
        ThrowIfDiskIsLow();
        if (served.Snapshot.Find(table)?.Group.Reader is { RevisionScheme.IsStaged: false } reader
            && await cost.ExceedsKeyLimitAsync(reader, [KeyRange.From(default)], options.MaxKeysToEnableStaging, deadline))
        {
            throw ServerError.FailedPrecondition(
                $"table '{table}' is too large for staged releases, which copy it for each ring and read it for each release: the limit "
                + $"is {options.MaxKeysToEnableStaging} keys, and fewer if they are large. Load each version into a table of its own, "
                + "and stage a small table that names the current one").ToException();
        }
        if (plan.Webhook is not null)
            WebhookSecrets.Read(options, table);
        // Count how many additional tables the plan needs. Existing draft and ring tables all reduce that number, because each is either
        // reused or deleted before new ones are created.
        int existingCount = served.Snapshot.Tables.Count(
            other => StagedTableNames.IsDraftOrRing(other.Name) && StagedTableNames.TableOf(other.Name) == table);
        int neededCount = plan.Rings.Count + 1 - existingCount;
        if (neededCount > 0 && await tables.CheckCapacityAsync(neededCount, deadline.Token) is { } shortage)
            throw ServerError.FailedPrecondition(
                $"the release plan needs {neededCount} more table(s) for its draft and rings, "
                + $"which would exceed the limit on tables: {shortage}").ToException();

        long startedAt = time.GetTimestamp();
        while (ReleasePlanValidator.CheckEmptyRings(plan, [.. reports.ListCached().Sites.Select(static site => site.Name)]) is { } problem)
        {
            if (time.GetElapsedTime(startedAt) > FirstSiteReportTimeout || deadline.Token.IsCancellationRequested)
                throw problem.ToException();
            await Task.WhenAll(reports.FetchAsync(deadline.Token), Task.Delay(PollInterval, time, deadline.Token))
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <summary>A new plan or release could use up the reserved disk space that aborts, rollbacks and hotfixes need.</summary>
    public void ThrowIfDiskIsLow()
    {
        if (groups.DiskShortage is { } shortage)
            throw new ServerException(
                ErrorKind.DiskFull, $"cannot set a plan or start a release while disk space is low: {shortage}; free some space first");
    }
}
