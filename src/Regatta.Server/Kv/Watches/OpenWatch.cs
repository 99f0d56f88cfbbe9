using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Readers;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// The server's state of one active watch in a client's <see cref="WatchStream"/>. Its events come from the table's <see
/// cref="TableWatches"/>.
/// </summary>
internal sealed partial class OpenWatch
{
    /// <summary>Whether the Created message for this watch has been queued for the client.</summary>
    public volatile bool HasBegun;

    /// <summary>
    /// Whether the client gets the table's chain hash (a hash of all changes). This needs read access to the whole table, because the hash
    /// could be used to guess the values of other keys.
    /// </summary>
    public volatile bool HasHashes;

    /// <summary>The error that ends the watch because the client has lost access. Null while the watch is allowed.</summary>
    public volatile ServerError? Forbidden;

    private readonly Lock _gate = new();
    private readonly RingAlias _alias;
    private readonly Func<ServedTable, TableWatches> _watchesOf;
    private readonly Action<OpenWatch> _isReady;
    private bool _isClosed;

    /// <param name="isReady">Called when the watch has something to send.</param>
    public OpenWatch(
        WatchCommand.Create request, ServedTable table, ServedTable source, WatchStart start, RingAlias alias,
        Func<ServedTable, TableWatches> watchesOf, Action<OpenWatch> isReady)
    {
        (Request, Table, Source, Start, _told) = (request, table, source, start, start.Revision - 1);
        (_alias, _watchesOf, _isReady) = (alias, watchesOf, isReady);
        Watch = Open();
    }

    public WatchCommand.Create Request { get; }

    public long Id => Request.Id;

    /// <summary>The table that the client has named.</summary>
    public ServedTable Table { get; }

    /// <summary>The table that the events come from: <see cref="Table"/>, or this site's ring table if the table is staged.</summary>
    public ServedTable Source { get; private set; }

    /// <summary>A reply header for the watched table. Its revision is the newest revision of <c>Source</c>, as shown to clients.</summary>
    public ReplyHeader Newest =>
        Source == Table ? Table.Header() : Table.Header(Source.Group.Reader.Staging.Shown(Source.Group.Reader.Revision));

    /// <summary>The client's address and port.</summary>
    public required string Connection { get; init; }

    /// <summary>
    /// Whether the watch's start revision was ahead of the table when the watch opened. Such a revision might come from another incarnation
    /// of the table.
    /// </summary>
    public required bool IsAhead { get; init; }

    /// <summary>
    /// Identifies the watch's client and key range, for tracking whether the client keeps running after it receives a staged release. Null
    /// if the watch is not tracked.
    /// </summary>
    public ReaderId? Reader { get; set; }

    /// <summary>Where the watch started in the history of <c>Source</c>, the table that its events come from.</summary>
    public WatchStart Start { get; private set; }

    public Watch Watch { get; private set; }

    /// <summary>The revision of the last event sent, or 0 if none. Used only by the stream's sending loop.</summary>
    public long LastSent { get; set; }

    /// <summary>Queues the watch, so that the stream's sending loop checks whether it has anything to send.</summary>
    public void Wake() => _isReady(this);

    public void AskForProgress()
    {
        lock (_gate)
        {
            _owesProgress = true;
            Watch.AskForProgress();
        }
    }

    public void Close()
    {
        lock (_gate)
        {
            _isClosed = true;
            Watch.Close();
        }
    }

    /// <summary>Rewinds the watch, so that events that were read but not sent are read again.</summary>
    public void Repeat(WatchItem.Events unsent)
    {
        _told = _toldBefore;
        Watch = Watch.Again(unsent);
        Watch.Start();
    }
}
