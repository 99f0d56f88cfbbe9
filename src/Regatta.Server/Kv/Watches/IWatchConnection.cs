using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>Each API implements this. A <see cref="WatchStream"/> receives from one task, and sends from another.</summary>
internal interface IWatchConnection
{
    /// <returns>Null if the client has finished sending. The stream then stays open until its last watch ends.</returns>
    ValueTask<WatchCommand?> ReceiveAsync(CancellationToken cancellationToken);

    Task SendAsync(WatchMessage message, CancellationToken cancellationToken);
}

internal closed record WatchCommand(long Id)
{
    /// <param name="Start">Where the watch starts; revision 0 means the table's next revision.</param>
    /// <param name="WantsProgress">Whether to send a progress notification every few seconds.</param>
    /// <param name="ExpectedIncarnation">The incarnation of the table that the client expects, or null to accept any.</param>
    public sealed record Create(
        long Id, ByteString Table, WatchSubscription Keys, WatchStart Start, bool WantsProgress, Incarnation? ExpectedIncarnation = null)
        : WatchCommand(Id)
    {
        /// <summary>The <see cref="ReplyHeader.ForcedEpoch"/> of the revision before the start. Null if the client sent none.</summary>
        public long? Epoch { get; init; }

        /// <summary>Whether the client asks for the time, author and message of each revision.</summary>
        public bool WantsRevisionInfo { get; init; }

        public ClientPosition Position => Start.ToPosition(Epoch, ExpectedIncarnation);

        public bool StartsBefore(long revision) => Start.Revision > 0 && Start.Revision < revision;
    }

    /// <summary>A malformed create request. The stream answers it with the error, in request order, and stays open.</summary>
    public sealed record Invalid(long Id, ServerError Error) : WatchCommand(Id);

    public sealed record Cancel(long Id) : WatchCommand(Id);

    public sealed record Progress(long Id) : WatchCommand(Id);

    /// <summary>
    /// Requests a <see cref="WatchMessage.StreamProgress"/>. No reply is sent unless the stream has watches, they are all on one table, and
    /// that table has reached each watch's start revision.
    /// </summary>
    public sealed record StreamProgress() : WatchCommand(0);
}

internal closed record WatchMessage(long WatchId)
{
    /// <summary>The first message of a watch, which confirms that it is open. Events start after the header's revision.</summary>
    /// <param name="Chain">The hash up to the header's revision. Null if it is unknown or the client may not see it.</param>
    public sealed record Created(WatchCommand.Create Request, ReplyHeader Header, Incarnation Incarnation, ChainHash? Chain)
        : WatchMessage(Request.Id);

    /// <summary>A batch of events, which brings the watch up to the header's revision. Without events it only reports progress.</summary>
    /// <param name="HasMore">Whether more events of the header's revision follow in another message.</param>
    /// <param name="Chain">The hash up to the last fully sent revision. Null if it is unknown or the client may not see it.</param>
    public sealed record Changes(long WatchId, ReplyHeader Header, ImmutableArray<WatchEvent> Events, bool HasMore, ChainHash? Chain)
        : WatchMessage(WatchId)
    {
        /// <inheritdoc cref="WatchItem.Events.EncodingCache"/>
        public EncodedEventCache? EncodingCache { get; init; }

        /// <summary>In a progress notification: the staleness of this node's copy of the table in milliseconds, if it is known.</summary>
        public long? StalenessMs { get; init; }
    }

    /// <summary>All watches of the stream have sent their events up to the header's revision, and none has sent a later one.</summary>
    public sealed record StreamProgress(ReplyHeader Header) : WatchMessage(0);

    /// <summary>The last message of a watch, which says why it ended. A refused watch gets only this message.</summary>
    /// <param name="OldestRevision">With <see cref="ErrorKind.Compacted"/>, the oldest revision that can be watched.</param>
    public sealed record Ended(long WatchId, ServerError Error, long OldestRevision = 0) : WatchMessage(WatchId);
}
