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
        ("stable", status.Stable),
    ];

    public (string, object?)[] Document =>
    [
        .. Fields,
        ("author", _release.Author),
        ("message", _release.Message),
        ("abort_reason", Abort?.Message),
        ("overridden_guards", _release.Overridden),
        ("rings", status.Rings.Zip(status.Plan.Rings, RingFields)),
        ("evidence", Evidence.Select(static row => EvidenceColumns.Zip(row))),
        ("hotfixes", status.Hotfixes.Select(static fix => fix.Key)),
        ("webhook", WebhookView.Fields(status.Webhook)),
        ("next", NextSteps().Select(static step => ((string, object?)[])[("purpose", step.Purpose), ("command", step.Command)])),
    ];

    private RingPlan? Ring => status.Plan.Rings.FirstOrDefault(ring => ring.Name == status.Ring);

    private RingPlan? NextRing => status.Plan.Rings.SkipWhile(ring => ring.Name != status.Ring).ElementAtOrDefault(1);

    private ReleaseEvent? Abort =>
        status.Log.LastOrDefault(entry => entry.Kind == ReleaseEvent.Types.Kind.Aborted && entry.Release == _release.Id);

    /// <summary>In milliseconds. Null unless the bake time is running.</summary>
    private ulong? BakeLeft => status is { Phase: ReleasePhase.Baking, Judgement.Verdict: ReleaseVerdict.Pass } && Ring is { } ring
        ? ring.BakeMs - (ulong)Math.Clamp(now.ToUnixTimeMilliseconds() - status.Judgement.SinceMs, 0, (long)ring.BakeMs)
        : null;

    private IEnumerable<object?[]> Evidence => (status.Judgement?.Evidence ?? [])
        .Select(static one => (object?[])[StateWords.Of(one.Kind), one.Ring, StateWords.Of(one.Verdict), one.Detail]);

    private string Progress => status.Phase switch
    {
        ReleasePhase.Baking when BakeLeft is { } left => $"is baking in ring {status.Ring}, {Amounts.Age(left)} left",
        ReleasePhase.Baking => $"is in ring {status.Ring}, waiting for evidence",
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
        output.WriteLine($"Release {_release.Id} of table {status.Table} {Progress}.");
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

    /// <summary>Of a large ring, the sites that hold it up come first.</summary>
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
        : ring.Release != status.Release ? (plan.Approve ? "needs_approval" : "waiting")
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
        ("Hotfixes", string.Join(", ", status.Hotfixes.Select(static fix => fix.Key.ToStringUtf8()))),
        ("Webhook", WebhookView.Trouble(status.Webhook)),
    ];

    private IEnumerable<(string Purpose, string Command)> NextSteps()
    {
        if (status.Phase == ReleasePhase.Baking)
            yield return ("It moves on once the evidence has passed for the bake time. To follow it", table.Command("status", "--watch"));
        else if (status.Phase == ReleasePhase.AwaitingApproval)
            yield return ("To approve it", table.Command("promote", "--release", $"{status.Release}", "--from", status.Ring));
        else if (status.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted)
            yield return ("To continue", table.Command("resume"));

        if (status.Release != 0)
            yield return ("To take it back", table.Command("abort"));

        if (_release is { State: State.Aborted, RollbackTo: 0 })
            yield return ("The draft keeps the aborted change until you fix it. To reset the draft instead", table.ResetDraftCommand);
        else if (_release is { State: not State.Aborted, RollbackTo: > 0 })
            yield return ("The draft keeps what you rolled back. To reset it once the rollback is complete", table.ResetDraftCommand);
        else if (status.Phase == ReleasePhase.Idle)
            yield return ($"To release a change, write it to {table.Draft} and run", table.Command("start"));
    }
}
