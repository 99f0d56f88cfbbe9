using Regatta.Api.Messages;
using Regatta.Core;
using Regatta.Protocol.V1;
using Regatta.Server.Events;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using WatchEvent = Regatta.Server.Events.WatchEvent;

namespace Regatta.Api.V1;

/// <summary>Follows the messages of one watch, and adds their position and their revisions. Not thread-safe.</summary>
internal sealed class V1WatchCursor(WatchMessage.Created created)
{
    private readonly Incarnation _table = created.Incarnation;
    private readonly bool _wantsRevisionInfo = created.Request.WantsRevisionInfo;
    private WatchStart _next = new(created.Header.Revision + 1, created.Request.Start.EventsToSkip, created.Chain);

    /// <summary>The revision of which the client has events, but not the end.</summary>
    private WatchedRevision? _incomplete;

    /// <summary>
    /// The position for the first message. The client's own start is not verified yet, so it gets no part that it has not sent.
    /// </summary>
    public static string FormatStart(WatchMessage.Created created)
    {
        WatchCommand.Create request = created.Request;
        if (request.Start.Revision == 0)
        {
            WatchStart next = new(created.Header.Revision + 1, EventsToSkip: 0, created.Chain);
            return WatchPositions.Format(new WatchResumePoint(created.Incarnation, created.Header.ForcedEpoch, next));
        }

        if (request is { ExpectedIncarnation: { } table, Epoch: { } epoch })
            return WatchPositions.Format(new WatchResumePoint(table, epoch, request.Start));
        return "";
    }

    public void Advance(WatchMessage.Changes changes, WatchResponse reply)
    {
        long revision = changes.Header.Revision;
        if (changes.HasMore)
        {
            long earlierCount = _next.Revision == revision ? _next.EventsToSkip : 0;
            _next = new WatchStart(revision, earlierCount + changes.Events.Count(change => change.Revision == revision), changes.Chain);
        }
        // Progress before the watch's start must not take back the events of a revision that the client has received in part.
        else if (revision >= _next.Revision)
        {
            _next = new WatchStart(revision + 1, EventsToSkip: 0, changes.Chain);
        }

        reply.Position = WatchPositions.Format(new WatchResumePoint(_table, changes.Header.ForcedEpoch, _next));
        if (_wantsRevisionInfo)
            AddRevisions(changes, reply);
    }

    private void AddRevisions(WatchMessage.Changes changes, WatchResponse reply)
    {
        WatchedRevision? last = _incomplete;
        foreach (WatchEvent change in changes.Events)
        {
            if (last is not null && last.Number != change.Revision)
                reply.Revisions.Add(ToMessage(last, isComplete: true));
            last = change.RevisionInfo;
        }

        if (last is null)
            return;
        bool isComplete = last.Number < _next.Revision;
        reply.Revisions.Add(ToMessage(last, isComplete));
        _incomplete = isComplete ? null : last;
    }

    private static RevisionInfo ToMessage(WatchedRevision revision, bool isComplete) => new()
    {
        Revision = (ulong)revision.Number,
        TimeMs = revision.Origin?.UnixTimeMs ?? 0,
        Author = revision.Origin?.Author ?? "",
        Message = revision.Origin?.Message ?? "",
        Complete = isComplete,
    };
}
