using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Health;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Presents the status of a staged table: as a screen for people, and as fields for scripts.</summary>
internal sealed class ReleaseStatusView(ReleaseStatus status, TableReleaseClient table, DateTimeOffset now)
{
    private const string FollowPurpose = "To follow it";

    private static readonly string[] HealthEvidenceColumns = ["evidence", "ring", "verdict", "detail"];

    private readonly Release _latestRelease = ReleaseSummary.GetLatestRelease(status);
    private readonly ReleaseSummary _summary = new(status, now);

    public (string, object?)[] Fields =>
    [
        ("table", status.Table),
        ("release", _latestRelease.Id),
        ("state", StateNames.ToSnakeCase(_latestRelease.State)),
        ("phase", StateNames.ToSnakeCase(status.Phase)),
        ("ring", _summary.CurrentRing?.Name),
        ("verdict", status.Judgement is { } judgement ? StateNames.ToSnakeCase(judgement.Verdict) : null),
        ("bake_left_ms", _summary.RemainingBakeMs),
        ("stuck", status.IsStuck),
        ("stable", status.Stable),
    ];

    public (string, object?)[] JsonFields =>
    [
        .. Fields,
        ("author", _latestRelease.Author),
        ("message", _latestRelease.Message),
        ("abort_reason", _summary.AbortEvent?.Message),
        ("overridden_guards", _latestRelease.Overridden),
        ("warnings", _latestRelease.Warnings),
        ("deadline", DeadlineText),
        ("rings", status.Rings.Zip(status.Plan.Rings, ToFields)),
        ("evidence", HealthEvidenceRows.Select(static row => HealthEvidenceColumns.Zip(row))),
        ("webhook", ReleaseWebhookStatusView.ToFields(status.Webhook)),
        ("hotfixes", GetHotfixKeys(lifted: false)),
        ("next", SuggestNextCommands().Select(static step => ((string, object?)[])[("purpose", step.Purpose), ("command", step.Command)])),
    ];

    private bool NeedsApproval => status is { Phase: ReleasePhase.AwaitingApproval, IsApproved: false };

    private string? DeadlineText => ResultPrinter.FormatUnixTime(status.DeadlineMs);

    private IEnumerable<object?[]> HealthEvidenceRows => (status.Judgement?.Evidence ?? []).Select(static item =>
        (object?[])
        [
            StateNames.ToSnakeCase(item.Kind),
            item.Ring,
            item.IsPending ? "pending" : StateNames.ToSnakeCase(item.Verdict),
            item.Detail,
        ]);

    /// <summary>The screen without its tables, and without anything that changes merely because time passes.</summary>
    public string[] GetProgressLines() =>
    [
        _summary.GetHeadline(withCountdown: false),
        .. FormatDetails(GetDetails()),
        .. FormatDetails((status.Judgement?.Evidence ?? []).Where(static item => item.Verdict != ReleaseVerdict.Pass || item.IsPending)
            .Select(static item => (item.Verdict == ReleaseVerdict.Fail ? "Failed" : "Waiting", $"ring {item.Ring}: {item.Detail}"))),
        .. SuggestNextCommands().Where(static step => step.Purpose != FollowPurpose)
            .Select(static step => $"  {step.Purpose}: {step.Command}"),
    ];

    public void WriteScreen(BufferedOutput output)
    {
        output.WriteLine(_summary.GetHeadline(withCountdown: true));
        foreach (string line in FormatDetails(GetDetails()))
            output.WriteLine(line);
        output.WriteLine("");
        ResultPrinter.Write(
            output, OutputFormat.Table, ["ring", "release", "state", "bake", "sites"], status.Rings.Zip(status.Plan.Rings, ToRow));
        if (HealthEvidenceRows.Any())
        {
            output.WriteLine("");
            ResultPrinter.Write(output, OutputFormat.Table, HealthEvidenceColumns, HealthEvidenceRows);
        }

        output.WriteLine("");
        foreach ((string purpose, string command) in SuggestNextCommands())
            output.WriteLine($"{purpose}:\n  {command}");
    }

    private static IEnumerable<string> FormatDetails(IEnumerable<(string Label, string Text)> details) => details
        .Where(static detail => detail.Text.Length > 0)
        .Select(static detail => $"  {detail.Label + ":",-12}{KeyFileTree.EscapeForDisplay(detail.Text)}");

    private static string StateOf(RingSite site)
    {
        if (site.IsSilent)
            return "silent";
        if (site.IsCurrent)
            return "current";
        return "behind";
    }

    private string Describe(RingSite site) => site switch
    {
        { IsSilent: true, Release: > 0 } => $"{site.Name} (not reporting, last had release {status.NameOf(site.Release)})",
        { IsSilent: true } => $"{site.Name} (not reporting)",
        { IsCurrent: false } => $"{site.Name} (pending)",
        _ => site.Name,
    };

    /// <summary>Lists a ring's sites. A long list is truncated, with lagging and unresponsive sites first.</summary>
    private string Describe(RingStatus ring)
    {
        const int MaxSites = 8;
        if (ring.Sites.Count <= MaxSites)
            return string.Join(", ", ring.Sites.Select(Describe));
        IEnumerable<RingSite> shownSites = ring.Sites.OrderBy(static site => site.IsCurrent && !site.IsSilent).Take(MaxSites);
        return $"{string.Join(", ", shownSites.Select(Describe))} and {ring.Sites.Count - MaxSites} more";
    }

    private string StateOf(RingStatus ring, RingPlan plan)
    {
        if (status.Release == 0)
            return "stable";
        if (ring.Release != status.Release)
        {
            if (plan.Approve && !_summary.IsRollback && !(status.IsApproved && plan == _summary.NextRing))
                return "needs_approval";
            return "waiting";
        }

        if (status.Phase == ReleasePhase.Interrupted)
            return "interrupted";
        if (ring.Name == status.Ring && status.Phase != ReleasePhase.AwaitingApproval)
            return StateNames.ToSnakeCase(status.Phase);
        return "released";
    }

    private object?[] ToRow(RingStatus ring, RingPlan plan) =>
    [
        ring.Name, status.NameOf(ring.Release), StateOf(ring, plan),
        plan.BakeMs > 0 ? UnitFormatter.FormatDuration(plan.BakeMs) : null, ring.Sites.Count > 0 ? Describe(ring) : null,
    ];

    private (string, object?)[] ToFields(RingStatus ring, RingPlan plan) =>
    [
        ("name", ring.Name), ("release", ring.Release), ("state", StateOf(ring, plan)), ("bake_ms", plan.BakeMs), ("approve", plan.Approve),
        ("sites", ring.Sites.Select(static site =>
            ((string, object?)[])[("name", site.Name), ("release", site.Release > 0 ? site.Release : null), ("state", StateOf(site))])),
    ];

    private (string Label, string Text)[] GetDetails() =>
    [
        ("Reason", _summary.AbortEvent?.Message ?? ""),
        ("Message", _latestRelease.Message == _latestRelease.Subject() ? "" : _latestRelease.Message),
        ("Author", _latestRelease.Author),
        ("Changes", DescribeChangeCounts()),
        ("Rollback", _latestRelease.RollbackTo > 0 ? $"to release {status.NameOf(_latestRelease.RollbackTo)}" : ""),
        .. _latestRelease.Overridden.Select(static guard => ("Overridden", guard)),
        ("Webhook", ReleaseWebhookStatusView.DescribeProblems(status.Webhook)),
        .. _latestRelease.Warnings.Select(static warning => ("Warning", warning)),
        ("Deadline", DeadlineText ?? ""),
        ("Hotfixes", string.Join(", ", GetHotfixKeys(lifted: false).Select(static key => key.ToStringUtf8()))),
        ("Lifted", string.Join(", ", GetHotfixKeys(lifted: true).Select(static key => key.ToStringUtf8()))),
    ];

    private string DescribeChangeCounts()
    {
        if (_latestRelease.Counts is { } keys && keys.Added + keys.Changed + keys.Deleted > 0)
            return $"{keys.Added} created, {keys.Changed} updated, {keys.Deleted} deleted";
        return "";
    }

    private IEnumerable<ByteString> GetHotfixKeys(bool lifted) =>
        status.Hotfixes.Where(fix => fix.IsLifted == lifted).Select(static fix => fix.Key);

    private IEnumerable<(string Purpose, string Command)> SuggestActiveReleaseCommands()
    {
        string[] release = ["--release", $"{status.Release}"];
        string[] step = _summary.CurrentRing is null ? release : [.. release, "--from", status.Ring];
        if (NeedsApproval)
            yield return ("To approve it", table.FormatCommand("approve", step));
        else if (status.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted)
            yield return ("To continue", table.FormatCommand("resume"));
        else if (status.IsStuck || (_summary.IsHeldByHealthVerdict && _summary.IsRollback))
            yield return ("To pass this ring without its evidence", table.FormatCommand("promote", step));
        else if (!_summary.IsHeldByHealthVerdict)
            yield return (FollowPurpose, table.FormatCommand("status", "--watch"));

        if (_summary.IsHeldByHealthVerdict && !_summary.IsRollback)
            yield return ("If the missing readers have left for other reasons", table.FormatCommand("resume", release));
        if (!_summary.IsRollback)
            yield return ("To take it back", table.FormatCommand("abort"));
        else if (_summary.NextRing is not null)
            yield return ("To reach all rings at once", table.FormatCommand("rollback", "--now"));
    }

    private IEnumerable<(string Purpose, string Command)> SuggestNextCommands()
    {
        foreach ((string, string) step in status.Release != 0 ? SuggestActiveReleaseCommands() : [])
            yield return step;

        if (_latestRelease is { State: State.Aborted, RollbackTo: 0 })
            yield return ("If the draft still has the aborted change, fix it. To reset the draft instead", table.ResetDraftCommandLine);
        else if (_latestRelease is { State: not State.Aborted, RollbackTo: > 0 })
            yield return ("The draft keeps what you rolled back. To reset it once the rollback is complete", table.ResetDraftCommandLine);
        else if (status.Phase == ReleasePhase.Idle)
            yield return ($"To release a change, write it to {table.DraftTableName} and run", table.FormatCommand("start"));
    }
}
