using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Releases.Guards;
using Regatta.Server.Releases.Judging;
using Regatta.Server.Releases.Steps;
using Regatta.Server.Sites.Reports;

namespace Regatta.Server.Releases;

/// <summary>
/// Produces the warnings that a user sees before releasing a draft. Unlike violations of the release plan's guards, warnings do not block
/// the release. No side effects.
/// </summary>
/// <param name="hasTable">Returns whether the named site is allowed to store the table.</param>
internal sealed class DraftReview(
    StagedView table, Decision decision, DraftChanges draft, IReadOnlyList<SiteReport> reports, Func<string, bool> hasTable)
{
    private const int MostSuspects = 16;

    public FailedChanges Failed { get; } = FailedChanges.Compare(table, decision, draft.Changes);

    private string[] SilentSites => [.. decision.Rings.SelectMany(SitesOf).Where(Diagnosis.IsSilent).Select(static site => site.Name)];

    private TableFeedback[] FirstRing => field ??=
        [.. SitesOf(decision.Rings[0]).SelectMany(static site => site.Feedback).Where(one => one.Served?.Table == decision.Table)];

    private IEnumerable<ReadRange> ReadRanges => FeedbackSums.Sum(FirstRing).ReadRanges;

    /// <summary>
    /// Captures the situation at the start of a release, for judging the release later: which sites have already stopped reporting, which
    /// keys clients are reading, and which changes have failed before.
    /// </summary>
    public KeptEvidence Evidence()
    {
        ByteString[] suspects = [.. Failed.Keys.Except(KeySpan.Outside(Failed.ReadThen, Failed.Keys))];
        return new KeptEvidence
        {
            SilentSites = { SilentSites },
            ReadRanges = { ReadRanges },
            Suspects = { KeySpan.Outside(ReadRanges, suspects).Union(suspects).Take(MostSuspects) },
        };
    }

    public IEnumerable<string> Warnings()
    {
        if (draft.Hotfixed.Count > 0)
            yield return $"leaving out {Names(draft.Hotfixed)}: a hotfix stays until `regatta release hotfix {decision.Table} KEY --lift`";
        if (Failed.Overlapped is not null)
            yield return $"the same change to {Names(Failed.Keys.InKeyOrder())} has failed before: {Failed.Repeated ?? Failed.Overlapped}";
        if (UnreadKeys() is [_, ..] unread)
            yield return $"nobody in ring '{decision.Rings[0].Name}' watches or polls {Names(unread)}";
        if (SilentSites is [_, ..] silent)
            yield return $"the release skips these silent sites, unless that leaves an early ring empty: {ShortText.List(silent)}";
    }

    private static string Names(IEnumerable<ByteString> keys) => ShortText.List([.. keys.Select(Excerpt.Quoted)]);

    private SiteReport[] SitesOf(RingTarget ring) => RingSites.Of(decision.Plan, ring.Name, reports, hasTable);

    /// <summary>
    /// Returns the changed keys that no client in the first ring reads. Empty if no site has reported yet, as just after <c>release
    /// init</c>.
    /// </summary>
    private ByteString[] UnreadKeys() =>
        FirstRing.Length == 0 ? [] : KeySpan.Outside(ReadRanges, draft.Changes.Select(static change => change.Key));
}
