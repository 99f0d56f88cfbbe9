using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Health;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Presents the status of a staged table: as a screen for people, and as fields for scripts.</summary>
internal sealed class ReleaseView(ReleaseStatus status, StagedTable table, DateTimeOffset now)
{
    private static readonly string[] EvidenceColumns = ["evidence", "ring", "verdict", "detail"];

    private readonly Release _release = Latest(status);

    public (string, object?)[] Fields =>
    [
        ("table", status.Table),
        ("release", _release.Id),
        ("state", StateWords.Of(_release.State)),
        ("phase", StateWords.Of(status.Phase)),
        ("ring", Ring?.Name),
        ("verdict", status.Judgement is { } judgement ? StateWords.Of(judgement.Verdict) : null),
        ("bake_left_ms", BakeLeft),
        ("stuck", status.IsStuck),
        ("stable", status.Stable),
    ];

    public (string, object?)[] Document =>
    [
        .. Fields,
        ("author", _release.Author),
        ("message", _release.Message),
        ("abort_reason", Abort?.Message),
        ("overridden_guards", _release.Overridden),
        ("warnings", _release.Warnings),
        ("deadline", Deadline),
        ("rings", status.Rings.Zip(status.Plan.Rings, RingFields)),
        ("evidence", Evidence.Select(static row => EvidenceColumns.Zip(row))),
        ("webhook", WebhookView.Fields(status.Webhook)),
        ("hotfixes", Hotfixes(lifted: false)),
        ("next", NextSteps().Select(static step => ((string, object?)[])[("purpose", step.Purpose), ("command", step.Command)])),
    ];

    private RingPlan? Ring => status.Plan.Rings.FirstOrDefault(ring => ring.Name == status.Ring);

    private RingPlan? NextRing => status.Plan.Rings.ElementAtOrDefault(Ring is { } ring ? status.Plan.Rings.IndexOf(ring) + 1 : 0);

    private bool IsRollback => _release.RollbackTo > 0;

    private bool IsHeld => status is { Phase: ReleasePhase.Baking or ReleasePhase.AwaitingApproval, Judgement.IsHeld: true };

    private bool NeedsApproval => status is { Phase: ReleasePhase.AwaitingApproval, IsApproved: false };

    private string? Deadline => status.DeadlineMs > 0 ? Records.TimeText(DateTimeOffset.FromUnixTimeMilliseconds(status.DeadlineMs)) : null;

    private ReleaseEvent? Abort =>
        status.Log.LastOrDefault(entry => entry.Kind == ReleaseEvent.Types.Kind.Aborted && entry.Release == _release.Id);

    /// <summary>The current ring's remaining bake time in milliseconds, or null if the bake timer is not running.</summary>
    private ulong? BakeLeft => status is { Phase: ReleasePhase.Baking, Judgement.Verdict: ReleaseVerdict.Pass }
        ? status.BakeMs - (ulong)Math.Clamp(now.ToUnixTimeMilliseconds() - status.Judgement.SinceMs, 0, (long)status.BakeMs)
        : null;

    private IEnumerable<object?[]> Evidence => (status.Judgement?.Evidence ?? []).Select(static one =>
        (object?[])[StateWords.Of(one.Kind), one.Ring, one.IsPending ? "pending" : StateWords.Of(one.Verdict), one.Detail]);

    private string Progress => status.Phase switch
    {
        _ when IsHeld => $"is held in ring {status.Ring}",
        ReleasePhase.Baking when IsRollback => NextRing is null ? "has reached all rings" : $"is rolling back ring {status.Ring}",
        ReleasePhase.Baking when BakeLeft is > 0 and ulong left => $"is baking in ring {status.Ring}, {Amounts.Age(left)} left",
        ReleasePhase.Baking => $"is in ring {status.Ring}, waiting for evidence",
        ReleasePhase.AwaitingApproval when status.IsApproved => $"is approved, and enters ring {NextRing?.Name} once all evidence passes",
        ReleasePhase.AwaitingApproval when Ring is null => "overrides a refusal, and needs a second person's approval to start",
        ReleasePhase.AwaitingApproval => $"has passed ring {status.Ring}, and needs approval to enter ring {NextRing?.Name}",
        ReleasePhase.Paused => $"is paused in ring {status.Ring}",
        ReleasePhase.Interrupted => "was interrupted by a restore or a change of leader site",
        ReleasePhase.Removing => "is the last one: staged releases are being turned off",
        _ when Abort is { Ring.Length: > 0 } abort => $"was aborted in ring {abort.Ring}",
        _ => _release.State == State.Aborted ? "was aborted" : "is complete",
    };

    /// <summary>The release in progress, or else the most recent one.</summary>
    public static Release Latest(ReleaseStatus status) =>
        status.Releases.FirstOrDefault(release => release.Id == status.Release) ?? status.Releases[^1];

    public void WriteScreen(OutputSink output)
    {
        output.WriteLine($"Release {_release.Id} of table {status.Table} {(status.IsStuck ? "is stuck: it " : "")}{Progress}.");
        foreach ((string label, string text) in Facts().Where(static fact => fact.Text.Length > 0))
            output.WriteLine($"  {label + ":",-12}{FileTree.Printable(text)}");
        output.WriteLine("");
        Records.Write(output, OutputFormat.Table, ["ring", "release", "state", "bake", "sites"], status.Rings.Zip(status.Plan.Rings, Row));
        if (Evidence.Any())
        {
            output.WriteLine("");
            Records.Write(output, OutputFormat.Table, EvidenceColumns, Evidence);
        }

        output.WriteLine("");
        foreach ((string purpose, string command) in NextSteps())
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
        const int MostSites = 8;
        if (ring.Sites.Count <= MostSites)
            return string.Join(", ", ring.Sites.Select(Describe));
        IEnumerable<RingSite> worst = ring.Sites.OrderBy(static site => site.IsCurrent && !site.IsSilent).Take(MostSites);
        return $"{string.Join(", ", worst.Select(Describe))} and {ring.Sites.Count - MostSites} more";
    }

    private string StateOf(RingStatus ring, RingPlan plan) =>
        status.Release == 0 ? "stable"
        : ring.Release != status.Release
            ? (plan.Approve && !IsRollback && !(status.IsApproved && plan == NextRing) ? "needs_approval" : "waiting")
        : status.Phase == ReleasePhase.Interrupted ? "interrupted"
        : ring.Name == status.Ring && status.Phase != ReleasePhase.AwaitingApproval ? StateWords.Of(status.Phase)
        : "released";

    private object?[] Row(RingStatus ring, RingPlan plan) =>
    [
        ring.Name, ring.Release, StateOf(ring, plan), plan.BakeMs > 0 ? Amounts.Age(plan.BakeMs) : null,
        ring.Sites.Count > 0 ? Describe(ring) : null,
    ];

    private (string, object?)[] RingFields(RingStatus ring, RingPlan plan) =>
    [
        ("name", ring.Name), ("release", ring.Release), ("state", StateOf(ring, plan)), ("bake_ms", plan.BakeMs), ("approve", plan.Approve),
        ("sites", ring.Sites.Select(static site =>
            ((string, object?)[])[("name", site.Name), ("release", site.Release > 0 ? site.Release : null), ("state", StateOf(site))])),
    ];

    private (string Label, string Text)[] Facts() =>
    [
        ("Reason", Abort?.Message ?? ""),
        ("Message", _release.Message),
        ("Author", _release.Author),
        ("Changes", _release.Counts is { } keys && keys.Added + keys.Changed + keys.Deleted > 0
            ? $"{keys.Added} created, {keys.Changed} updated, {keys.Deleted} deleted"
            : ""),
        ("Rollback", _release.RollbackTo > 0 ? $"to release {_release.RollbackTo}" : ""),
        .. _release.Overridden.Select(static guard => ("Overridden", guard)),
        ("Webhook", WebhookView.Trouble(status.Webhook)),
        .. _release.Warnings.Select(static warning => ("Warning", warning)),
        ("Deadline", Deadline ?? ""),
        ("Hotfixes", string.Join(", ", Hotfixes(lifted: false).Select(static key => key.ToStringUtf8()))),
        ("Lifted", string.Join(", ", Hotfixes(lifted: true).Select(static key => key.ToStringUtf8()))),
    ];

    private IEnumerable<ByteString> Hotfixes(bool lifted) =>
        status.Hotfixes.Where(fix => fix.IsLifted == lifted).Select(static fix => fix.Key);

    private IEnumerable<(string Purpose, string Command)> WaysToEnd()
    {
        string[] release = ["--release", $"{status.Release}"];
        string[] step = Ring is null ? release : [.. release, "--from", status.Ring];
        if (NeedsApproval)
            yield return ("To approve it", table.Command("approve", step));
        else if (status.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted)
            yield return ("To continue", table.Command("resume"));
        else if (status.IsStuck || (IsHeld && IsRollback))
            yield return ("To pass this ring without its evidence", table.Command("promote", step));
        else if (!IsHeld)
            yield return ("To follow it", table.Command("status", "--watch"));

        if (IsHeld && !IsRollback)
            yield return ("If the missing readers have left for other reasons", table.Command("resume", release));
        if (!IsRollback)
            yield return ("To take it back", table.Command("abort"));
        else if (NextRing is not null)
            yield return ("To reach all rings at once", table.Command("rollback", "--now"));
    }

    private IEnumerable<(string Purpose, string Command)> NextSteps()
    {
        foreach ((string, string) step in status.Release != 0 ? WaysToEnd() : [])
            yield return step;

        if (_release is { State: State.Aborted, RollbackTo: 0 })
            yield return ("The draft keeps the aborted change until you fix it. To reset the draft instead", table.ResetDraftCommand);
        else if (_release is { State: not State.Aborted, RollbackTo: > 0 })
            yield return ("The draft keeps what you rolled back. To reset it once the rollback is complete", table.ResetDraftCommand);
        else if (status.Phase == ReleasePhase.Idle)
            yield return ($"To release a change, write it to {table.Draft} and run", table.Command("start"));
    }
}
