using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// A protocol-independent connection to the client of a <see cref="WatchStream"/>. Each API implements it. The stream uses it from two
/// tasks: one that receives requests and one that sends messages.
/// </summary>
internal interface IWatchConnection
{
    /// <summary>Receives the client's next request.</summary>
    /// <returns>
    /// The request, or null if the client has finished sending. In that case, the stream stays open until its last watch ends.
    /// </returns>
    ValueTask<WatchCommand?> ReceiveAsync(CancellationToken cancellationToken);

    Task SendAsync(WatchMessage message, CancellationToken cancellationToken);
}

internal abstract record WatchCommand(long Id)
{
    /// <summary>Opens a watch on keys of a table.</summary>
    /// <param name="Start">Where the watch starts; revision 0 means the table's next revision.</param>
    /// <param name="WantsProgress">Whether to send a progress notification every few seconds.</param>
    /// <param name="ExpectedIncarnation">The incarnation of the table that the client expects, or null to accept any.</param>
    public sealed record Create(
        long Id, ByteString Table, WatchedKeys Keys, WatchStart Start, bool WantsProgress, Incarnation? ExpectedIncarnation = null)
        : WatchCommand(Id)
    {
        /// <summary>
        /// False if the client filters out put events. Such a watcher sees no values, so it is not counted among the clients that have
        /// received a staged release.
        /// </summary>
        public bool WantsValues { get; init; } = true;
    }

    /// <summary>
    /// Stands for a malformed request to create a watch. The stream answers it with the error, in request order, and stays open.
    /// </summary>
    public sealed record Invalid(long Id, ServerError Error) : WatchCommand(Id);

    public sealed record Cancel(long Id) : WatchCommand(Id);

    /// <summary>Requests a progress notification: the revision up to which the watch has sent all events.</summary>
    public sealed record Progress(long Id) : WatchCommand(Id);

    /// <summary>
    /// Requests a <see cref="WatchMessage.StreamProgress"/>. No reply is sent unless the stream has watches, they are all on one table, and
    /// that table has reached each watch's start revision.
    /// </summary>
    public sealed record StreamProgress() : WatchCommand(0);
}

internal abstract record WatchMessage(long Id)
{
    /// <summary>The first message of a watch, which confirms that it is open. Events start after the header's revision.</summary>
    /// <param name="Incarnation">The table's id, which changes when the table is deleted and created again.</param>
    /// <param name="Chain">
    /// The hash of the table's history up to the header's revision. A resumed watch uses it to detect divergence. Null if it is unknown or
    /// the client is not allowed to see it.
    /// </param>
    public sealed record Created(long Id, ReplyHeader Header, Incarnation Incarnation, ChainHash? Chain) : WatchMessage(Id);

    /// <summary>A batch of events, which brings the watch up to the header's revision. Without events it only reports progress.</summary>
    /// <param name="HasMore">Whether more events of the header's revision follow in another message.</param>
    /// <param name="Chain">
    /// The hash of the table's history up to the last fully sent revision. Null if it is unknown or the client is not allowed to see it.
    /// </param>
    public sealed record Changes(long Id, ReplyHeader Header, ImmutableArray<WatchEvent> Events, bool HasMore, ChainHash? Chain)
        : WatchMessage(Id)
    {
        /// <inheritdoc cref="WatchItem.Events.EncodingCache"/>
        public EncodedEventCache? EncodingCache { get; init; }

        /// <summary>In a progress notification: the staleness of this node's copy of the table in milliseconds, if it is known.</summary>
        public long? StalenessMs { get; init; }
    }

    /// <summary>All watches of the stream have sent their events up to the header's revision, and none has sent a later one.</summary>
    public sealed record StreamProgress(ReplyHeader Header) : WatchMessage(0);

    /// <summary>The last message of a watch, which says why it ended. A refused watch gets only this message.</summary>
    /// <param name="OldestRevision">
    /// If the error is <see cref="ErrorKind.Compacted"/>, the oldest revision at which a watch can start.
    /// </param>
    public sealed record Ended(long Id, ServerError Error, long OldestRevision = 0) : WatchMessage(Id);
}
