using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Readers;

/// <summary>
/// Tracks which release of a table this node serves, and whether the applications that read it accept it, reject it or crash. The caller
/// supplies the current time. Not thread-safe.
/// </summary>
internal sealed class TableFeedbackTracker(string site)
{
    private readonly ReleaseAckTracker _applicationAcks = new();
    private ServedRelease? _servedRelease;
    private Decision? _decision;
    private RingState? _servedRingState;
    private ReleaseScope? _scope;

    public ReaderLivenessTracker Liveness { get; } = new();

    /// <summary>The release in progress, if the caller has yet to pass its changes to <see cref="SetChanges"/>.</summary>
    public long? ReleaseToLoad =>
        Liveness.IsReleaseInProgress && _scope is null ? _decision!.FindRelease(_servedRelease!.Release)?.Id : null;

    public bool ShowsRelease(long revision) => Liveness.IsReleaseInProgress && revision >= _servedRingState!.Since;

    /// <summary>Call this before other methods whenever the release state might have changed.</summary>
    /// <param name="decision">The table's release state, or null if the table is not staged.</param>
    /// <param name="source">The name of the table that serves the reads: the staged table itself, or a ring's copy of it.</param>
    /// <param name="ring">The state of that copy, or null if no ring's copy serves the reads.</param>
    public void SetServedRelease(Decision? decision, string source, RingState? ring, TimeSpan now)
    {
        ServedRelease? served = null;
        if (decision is not null)
        {
            served = new()
            {
                Table = StagedTableNames.TableOf(source),
                Source = source,
                Release = ring?.Release.Id ?? decision.Stable,
                Hotfix = (ring?.Hotfixes ?? decision.Hotfixes).LatestHotfixId(),
            };
        }

        if (served?.Release != _servedRelease?.Release)
        {
            Liveness.BeginRelease(now);
            _applicationAcks.BeginRelease();
        }

        // Treat a release as in progress as soon as this node serves it. At a follower site, the release's data can arrive before the
        // release state says that it has started.
        Liveness.IsReleaseInProgress = served?.Release > decision?.Stable;
        if (!Liveness.IsReleaseInProgress || !served!.Equals(_servedRelease))
            _scope = null;
        (_servedRelease, _decision, _servedRingState) = (served, decision, ring);
    }

    /// <param name="changes">The changes of the release that <see cref="ReleaseToLoad"/> returned, in key order.</param>
    public void SetChanges(IEnumerable<ValueChange> changes)
    {
        ByteString[] keys = [.. changes.Select(static change => change.Key)];
        IEnumerable<ByteString> overridden =
            _servedRingState!.Hotfixes.Where(fix => fix.Id > _servedRelease!.Release).Select(static fix => fix.Key);
        _scope = new ReleaseScope(keys, [.. keys.Except(overridden)], _decision!.Plan, _decision.Plan.RingOf(site));
    }

    /// <summary>Records that an application has accepted or rejected the data that it read.</summary>
    /// <param name="revision">
    /// The revision that the application has read. Each ring has its own copy of the table, and the revision must be in the history of the
    /// copy that this node serves.
    /// </param>
    public AcknowledgeResponse RecordAck(long revision, ReleaseAck ack)
    {
        bool isRollback = Liveness.IsReleaseInProgress && _servedRingState!.Release.RollbackTo > 0;
        if (!ShowsRelease(revision))
        {
            _applicationAcks.RecordPreviousContentAck(ack);
            return new AcknowledgeResponse { PrecedesRollback = isRollback && !_decision!.IsInLastRing() };
        }

        // Ignore a rejection that is unrelated to the release: the application reads none of the changed keys on this node, and it was
        // already failing before the release. We need the second condition because it might read a changed key on another node.
        bool isUnrelated = ack.RejectionReason is not null && _applicationAcks.WasAlreadyRejecting(ack.Application)
            && _scope is not null && Liveness.IsUnaffected(ack.Application, _scope);
        return new AcknowledgeResponse
        {
            Release = !isUnrelated && _applicationAcks.TryRecord(ack, isRollback) ? _servedRelease!.Release : 0,
        };
    }

    public TableFeedback? CreateReport(TimeSpan now)
    {
        Liveness.Prune(now);
        if (_decision is null)
            return null;
        TableFeedback feedback = new() { Served = _servedRelease, IsPartial = Liveness.IsReleaseInProgress && _scope is null };
        if (_decision.Plan.RingOf(site).Name == _decision.Rings[0].Name)
            feedback.ReadRanges.AddRange(KeySpan.CoveringRanges(Liveness.KeysBeingRead(now)));
        if (Liveness.IsReleaseInProgress)
            _applicationAcks.WriteTo(feedback);
        if (_scope is not null)
            Liveness.WriteTo(feedback, _scope, _applicationAcks, now);
        return feedback;
    }
}
