using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Guards;
using Regatta.Server.Features.Releases.Judging;
using Regatta.Server.Features.Releases.Readers;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Health.Reports;

namespace Regatta.Server.Features.Releases;

/// <summary>
/// Produces the warnings that a user sees before releasing a draft. Unlike violations of the release plan's guards, warnings do not block
/// the release. No side effects.
/// </summary>
/// <param name="hasTable">Returns whether the named site is allowed to store the table.</param>
internal sealed class DraftReview(
    StagedView table, Decision decision, DraftChanges draft, IReadOnlyList<SiteReport> reports, Func<string, bool> hasTable)
{
    private const int MaxSuspectKeys = 16;

    public DraftChanges Draft => draft;

    public FailedReleaseOverlap PastFailures => field ??= FailedReleaseOverlap.Compare(table, decision, draft.Changes);

    private string[] SilentSites =>
        [.. decision.Rings.SelectMany(SitesOf).Where(HealthDiagnosis.IsSilent).Select(static site => site.Name)];

    private TableFeedback[] FirstRingFeedback => field ??=
        [.. SitesOf(decision.Rings[0]).SelectMany(static site => site.Feedback).Where(report => report.Served?.Table == decision.Table)];

    private IEnumerable<ReadRange> RangesReadByClients => ReleaseFeedbackMerger.Sum(FirstRingFeedback).ReadRanges;

    /// <summary>
    /// Captures the situation at the start of a release, for judging the release later: which sites have already stopped reporting, which
    /// keys clients are reading, and which changes have failed before.
    /// </summary>
    public KeptEvidence CreateBaseline()
    {
        ByteString[] suspects = [.. PastFailures.Keys.Except(KeySpan.KeysOutside(PastFailures.ReadRangesAtFailure, PastFailures.Keys))];
        return new KeptEvidence
        {
            SilentSites = { SilentSites },
            ReadRanges = { RangesReadByClients },
            Suspects = { KeySpan.KeysOutside(RangesReadByClients, suspects).Union(suspects).Take(MaxSuspectKeys) },
        };
    }

    public IEnumerable<string> GetWarnings()
    {
        if (draft.HotfixedKeys.Count > 0)
            yield return $"leaving out {FormatKeys(draft.HotfixedKeys)}: "
                + $"a hotfix stays until `regatta release hotfix {decision.Table} KEY --lift`";
        if (PastFailures.OverlapMessage is not null)
            yield return $"the same change to {FormatKeys(PastFailures.Keys.InKeyOrder())} has failed before: "
                + $"{PastFailures.RepeatMessage ?? PastFailures.OverlapMessage}";
        if (UnreadKeys() is [_, ..] unread)
            yield return $"nobody in ring '{decision.Rings[0].Name}' watches or polls {FormatKeys(unread)}";
        if (SilentSites is [_, ..] silent)
            yield return $"the release skips these silent sites, unless that leaves an early ring empty: "
                + $"{NameList.FormatBriefly(silent)}";
    }

    private static string FormatKeys(IEnumerable<ByteString> keys) => NameList.FormatBriefly([.. keys.Select(TextExcerpt.Quoted)]);

    private SiteReport[] SitesOf(RingTarget ring) => RingSites.GetReports(decision.Plan, ring.Name, reports, hasTable);

    /// <summary>
    /// Returns the changed keys that no client in the first ring reads. Empty if no site has reported yet, as just after <c>release
    /// init</c>.
    /// </summary>
    private ByteString[] UnreadKeys() =>
        FirstRingFeedback.Length == 0 ? [] : KeySpan.KeysOutside(RangesReadByClients, draft.Changes.Select(static change => change.Key));
}
