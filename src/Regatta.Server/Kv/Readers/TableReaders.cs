using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Readers;

/// <summary>What one node serves of one table, and how its readers react. Has no clock. Not thread-safe.</summary>
/// <param name="site">The name of the node's site.</param>
internal sealed class TableReaders(string site)
{
    private readonly ApplicationTally _applications = new();
    private ServedRelease? _served;
    private Decision? _decision;
    private RingState? _ring;
    private Trial? _trial;

    public ReaderTally Tally { get; } = new();

    /// <summary>The release in progress, if its keys are available but <see cref="SetChanges"/> has not been called yet.</summary>
    public long? NeedsChanges => Tally.IsCounting && _trial is null ? _decision!.Find(_served!.Release)?.Id : null;

    public bool ShowsRelease(long revision) => Tally.IsCounting && revision >= _ring!.Since;

    /// <summary>Call this before anything else, whenever the decision or the ring may have changed.</summary>
    /// <param name="decision">Null: the table is not staged.</param>
    /// <param name="source">The name of the table that readers get.</param>
    /// <param name="ring">Null: that is not a ring.</param>
    public void Serve(Decision? decision, string source, RingState? ring, TimeSpan now)
    {
        ServedRelease? served = decision is null ? null : new()
        {
            Table = StagedName.TableOf(source),
            Source = source,
            Release = ring?.Release.Id ?? decision.Stable,
            Hotfix = (ring?.Hotfixes ?? decision.Hotfixes).LatestId(),
        };
        if (served?.Release != _served?.Release)
        {
            Tally.BeginRelease(now);
            _applications.BeginRelease();
        }

        // At a follower site, the ring can get a release before the decision does.
        Tally.IsCounting = served?.Release > decision?.Stable;
        if (!Tally.IsCounting || !served!.Equals(_served))
            _trial = null;
        (_served, _decision, _ring) = (served, decision, ring);
    }

    /// <param name="changes">Of the release that <see cref="NeedsChanges"/> names, in key order.</param>
    public void SetChanges(IEnumerable<ValueChange> changes)
    {
        ByteString[] keys = [.. changes.Select(static change => change.Key)];
        IEnumerable<ByteString> overridden = _ring!.Hotfixes.Where(fix => fix.Id > _served!.Release).Select(static fix => fix.Key);
        _trial = new Trial(keys, [.. keys.Except(overridden)], _decision!.Plan, _decision.Plan.RingOf(site));
    }

    /// <param name="revision">Must be one that the node's ring has had.</param>
    public AcknowledgeResponse Add(long revision, Answer answer)
    {
        bool isRollback = Tally.IsCounting && _ring!.Release.RollbackTo > 0;
        if (!ShowsRelease(revision))
        {
            _applications.AddEarlier(answer);
            return new AcknowledgeResponse { PrecedesRollback = isRollback && !_decision!.IsInLastRing() };
        }

        // An application that starts to fail now may have read a changed key at another node.
        bool isUnrelated = answer.Rejection is not null && _applications.WasFailing(answer.Application)
            && _trial is not null && Tally.IsUnaffected(answer.Application, _trial);
        return new AcknowledgeResponse { Release = !isUnrelated && _applications.Add(answer, isRollback) ? _served!.Release : 0 };
    }

    /// <returns>Null if the table is not staged.</returns>
    public TableFeedback? Report(TimeSpan now)
    {
        Tally.Prune(now);
        if (_decision is null)
            return null;
        TableFeedback feedback = new() { Served = _served, IsPartial = Tally.IsCounting && _trial is null };
        if (_decision.Plan.RingOf(site).Name == _decision.Rings[0].Name)
            feedback.ReadRanges.AddRange(KeySpan.Cover(Tally.KeysBeingRead(now)));
        if (Tally.IsCounting)
            _applications.Describe(feedback);
        if (_trial is not null)
            Tally.Describe(feedback, _trial, _applications, now);
        return feedback;
    }
}
