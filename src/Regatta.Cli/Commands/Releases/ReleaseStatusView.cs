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
    private static readonly string[] HealthEvidenceColumns = ["evidence", "ring", "verdict", "detail"];

    private readonly Release _latestRelease = GetLatestRelease(status);

    public (string, object?)[] Fields =>
    [
        ("table", status.Table),
        ("release", _latestRelease.Id),
        ("state", StateNames.ToSnakeCase(_latestRelease.State)),
        ("phase", StateNames.ToSnakeCase(status.Phase)),
        ("ring", CurrentRing?.Name),
        ("verdict", status.Judgement is { } judgement ? StateNames.ToSnakeCase(judgement.Verdict) : null),
        ("bake_left_ms", RemainingBakeMs),
        ("stuck", status.IsStuck),
        ("stable", status.Stable),
    ];

    public (string, object?)[] JsonFields =>
    [
        .. Fields,
        ("author", _latestRelease.Author),
        ("message", _latestRelease.Message),
        ("abort_reason", AbortEvent?.Message),
        ("overridden_guards", _latestRelease.Overridden),
        ("warnings", _latestRelease.Warnings),
        ("deadline", DeadlineText),
        ("rings", status.Rings.Zip(status.Plan.Rings, ToFields)),
        ("evidence", HealthEvidenceRows.Select(static row => HealthEvidenceColumns.Zip(row))),
        ("webhook", ReleaseWebhookStatusView.ToFields(status.Webhook)),
        ("hotfixes", GetHotfixKeys(lifted: false)),
        ("next", SuggestNextCommands().Select(static step => ((string, object?)[])[("purpose", step.Purpose), ("command", step.Command)])),
    ];

    private RingPlan? CurrentRing => status.Plan.Rings.FirstOrDefault(ring => ring.Name == status.Ring);

    private RingPlan? NextRing => status.Plan.Rings.ElementAtOrDefault(CurrentRing is { } ring ? status.Plan.Rings.IndexOf(ring) + 1 : 0);

    private bool IsRollback => _latestRelease.RollbackTo > 0;

    private bool IsHeldByHealthVerdict => status is { Phase: ReleasePhase.Baking or ReleasePhase.AwaitingApproval, Judgement.IsHeld: true };

    private bool NeedsApproval => status is { Phase: ReleasePhase.AwaitingApproval, IsApproved: false };

    private string? DeadlineText =>
        status.DeadlineMs > 0 ? ResultPrinter.FormatTime(DateTimeOffset.FromUnixTimeMilliseconds(status.DeadlineMs)) : null;

    private ReleaseEvent? AbortEvent =>
        status.Log.LastOrDefault(entry => entry.Kind == ReleaseEvent.Types.Kind.Aborted && entry.Release == _latestRelease.Id);

    /// <summary>The current ring's remaining bake time in milliseconds, or null if the bake timer is not running.</summary>
    private ulong? RemainingBakeMs => status is { Phase: ReleasePhase.Baking, Judgement.Verdict: ReleaseVerdict.Pass }
        ? status.BakeMs - (ulong)Math.Clamp(now.ToUnixTimeMilliseconds() - status.Judgement.SinceMs, 0, (long)status.BakeMs)
        : null;

    private IEnumerable<object?[]> HealthEvidenceRows => (status.Judgement?.Evidence ?? []).Select(static item =>
        (object?[])
        [
            StateNames.ToSnakeCase(item.Kind),
            item.Ring,
            item.IsPending ? "pending" : StateNames.ToSnakeCase(item.Verdict),
            item.Detail,
        ]);

    private string ProgressText => status.Phase switch
    {
        _ when IsHeldByHealthVerdict => $"is held in ring {status.Ring}",
        ReleasePhase.Baking when IsRollback => NextRing is null ? "has reached all rings" : $"is rolling back ring {status.Ring}",
        ReleasePhase.Baking when RemainingBakeMs is > 0 and ulong remainingMs =>
            $"is baking in ring {status.Ring}, {UnitFormatter.FormatDuration(remainingMs)} left",
        ReleasePhase.Baking => $"is in ring {status.Ring}, waiting for evidence",
        ReleasePhase.AwaitingApproval when status.IsApproved => $"is approved, and enters ring {NextRing?.Name} once all evidence passes",
        ReleasePhase.AwaitingApproval when CurrentRing is null => "overrides a refusal, and needs a second person's approval to start",
        ReleasePhase.AwaitingApproval => $"has passed ring {status.Ring}, and needs approval to enter ring {NextRing?.Name}",
        ReleasePhase.Paused => $"is paused in ring {status.Ring}",
        ReleasePhase.Interrupted => "was interrupted by a restore or a change of leader site",
        ReleasePhase.Removing => "is the last one: staged releases are being turned off",
        _ when AbortEvent is { Ring.Length: > 0 } abort => $"was aborted in ring {abort.Ring}",
        _ => _latestRelease.State == State.Aborted ? "was aborted" : "is complete",
    };

    /// <summary>The release in progress, or else the most recent one.</summary>
    public static Release GetLatestRelease(ReleaseStatus status) =>
        status.Releases.FirstOrDefault(release => release.Id == status.Release) ?? status.Releases[^1];

    public void WriteScreen(BufferedOutput output)
    {
        output.WriteLine($"Release {_latestRelease.Id} of table {status.Table} {(status.IsStuck ? "is stuck: it " : "")}{ProgressText}.");
        foreach ((string label, string text) in GetDetails().Where(static detail => detail.Text.Length > 0))
            output.WriteLine($"  {label + ":",-12}{KeyFileTree.EscapeForDisplay(text)}");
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

    private static string StateOf(RingSite site) => site.IsSilent ? "silent" : site.IsCurrent ? "current" : "behind";

    private static string Describe(RingSite site) => site switch
    {
        { IsSilent: true, Release: > 0 } => $"{site.Name} (not reporting, last had release {site.Release})",
        { IsSilent: true } => $"{site.Name} (not reporting)",
        { IsCurrent: false } => $"{site.Name} (pending)",
        _ => site.Name,
    };

    /// <summary>Lists a ring's sites. A long list is truncated, with lagging and unresponsive sites first.</summary>
    private static string Describe(RingStatus ring)
    {
        const int MaxSites = 8;
        if (ring.Sites.Count <= MaxSites)
            return string.Join(", ", ring.Sites.Select(Describe));
        IEnumerable<RingSite> shownSites = ring.Sites.OrderBy(static site => site.IsCurrent && !site.IsSilent).Take(MaxSites);
        return $"{string.Join(", ", shownSites.Select(Describe))} and {ring.Sites.Count - MaxSites} more";
    }

    private string StateOf(RingStatus ring, RingPlan plan) =>
        status.Release == 0 ? "stable"
        : ring.Release != status.Release
            ? (plan.Approve && !IsRollback && !(status.IsApproved && plan == NextRing) ? "needs_approval" : "waiting")
        : status.Phase == ReleasePhase.Interrupted ? "interrupted"
        : ring.Name == status.Ring && status.Phase != ReleasePhase.AwaitingApproval ? StateNames.ToSnakeCase(status.Phase)
        : "released";

    private object?[] ToRow(RingStatus ring, RingPlan plan) =>
    [
        ring.Name, ring.Release, StateOf(ring, plan), plan.BakeMs > 0 ? UnitFormatter.FormatDuration(plan.BakeMs) : null,
        ring.Sites.Count > 0 ? Describe(ring) : null,
    ];

    private (string, object?)[] ToFields(RingStatus ring, RingPlan plan) =>
    [
        ("name", ring.Name), ("release", ring.Release), ("state", StateOf(ring, plan)), ("bake_ms", plan.BakeMs), ("approve", plan.Approve),
        ("sites", ring.Sites.Select(static site =>
            ((string, object?)[])[("name", site.Name), ("release", site.Release > 0 ? site.Release : null), ("state", StateOf(site))])),
    ];

    private (string Label, string Text)[] GetDetails() =>
    [
        ("Reason", AbortEvent?.Message ?? ""),
        ("Message", _latestRelease.Message),
        ("Author", _latestRelease.Author),
        ("Changes", _latestRelease.Counts is { } keys && keys.Added + keys.Changed + keys.Deleted > 0
            ? $"{keys.Added} created, {keys.Changed} updated, {keys.Deleted} deleted"
            : ""),
        ("Rollback", _latestRelease.RollbackTo > 0 ? $"to release {_latestRelease.RollbackTo}" : ""),
        .. _latestRelease.Overridden.Select(static guard => ("Overridden", guard)),
        ("Webhook", ReleaseWebhookStatusView.DescribeProblems(status.Webhook)),
        .. _latestRelease.Warnings.Select(static warning => ("Warning", warning)),
        ("Deadline", DeadlineText ?? ""),
        ("Hotfixes", string.Join(", ", GetHotfixKeys(lifted: false).Select(static key => key.ToStringUtf8()))),
        ("Lifted", string.Join(", ", GetHotfixKeys(lifted: true).Select(static key => key.ToStringUtf8()))),
    ];

    private IEnumerable<ByteString> GetHotfixKeys(bool lifted) =>
        status.Hotfixes.Where(fix => fix.IsLifted == lifted).Select(static fix => fix.Key);

    private IEnumerable<(string Purpose, string Command)> SuggestActiveReleaseCommands()
    {
        string[] release = ["--release", $"{status.Release}"];
        string[] step = CurrentRing is null ? release : [.. release, "--from", status.Ring];
        if (NeedsApproval)
            yield return ("To approve it", table.FormatCommand("approve", step));
        else if (status.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted)
            yield return ("To continue", table.FormatCommand("resume"));
        else if (status.IsStuck || (IsHeldByHealthVerdict && IsRollback))
            yield return ("To pass this ring without its evidence", table.FormatCommand("promote", step));
        else if (!IsHeldByHealthVerdict)
            yield return ("To follow it", table.FormatCommand("status", "--watch"));

        if (IsHeldByHealthVerdict && !IsRollback)
            yield return ("If the missing readers have left for other reasons", table.FormatCommand("resume", release));
        if (!IsRollback)
            yield return ("To take it back", table.FormatCommand("abort"));
        else if (NextRing is not null)
            yield return ("To reach all rings at once", table.FormatCommand("rollback", "--now"));
    }

    private IEnumerable<(string Purpose, string Command)> SuggestNextCommands()
    {
        foreach ((string, string) step in status.Release != 0 ? SuggestActiveReleaseCommands() : [])
            yield return step;

        if (_latestRelease is { State: State.Aborted, RollbackTo: 0 })
            yield return ("The draft keeps the aborted change until you fix it. To reset the draft instead", table.ResetDraftCommandLine);
        else if (_latestRelease is { State: not State.Aborted, RollbackTo: > 0 })
            yield return ("The draft keeps what you rolled back. To reset it once the rollback is complete", table.ResetDraftCommandLine);
        else if (status.Phase == ReleasePhase.Idle)
            yield return ($"To release a change, write it to {table.DraftTableName} and run", table.FormatCommand("start"));
    }
}
