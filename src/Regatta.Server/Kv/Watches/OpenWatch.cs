using Regatta.Replication.Watch;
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
    /// <summary>The client has been told that it is open.</summary>
    public volatile bool HasBegun;

    /// <summary>The client may know the table's chain hash. With it, one could guess the values of keys that one may not read.</summary>
    public volatile bool HasHashes;

    /// <summary>Why the client may not have it any more; null: it may.</summary>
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

    /// <summary>Where the events come from: <see cref="Table"/>, or its ring.</summary>
    public ServedTable Source { get; private set; }

    /// <summary>The header with the newest revision of the source.</summary>
    public ReplyHeader Newest =>
        Source == Table ? Table.Header() : Table.Header(Source.Group.Reader.Staging.Shown(Source.Group.Reader.Revision));

    /// <summary>The client's address and port.</summary>
    public required string Connection { get; init; }

    /// <summary>It starts at a revision that the table did not have yet, which may belong to another incarnation.</summary>
    public required bool IsAhead { get; init; }

    /// <summary>What it counts as in the evidence about releases; null: nothing.</summary>
    public ReaderId? Reader { get; set; }

    /// <summary>Where the watch began in its source.</summary>
    public WatchStart Start { get; private set; }

    public Watch Watch { get; private set; }

    /// <summary>The revision of the last event that was sent; 0: none. For the stream's sending loop.</summary>
    public long LastSent { get; set; }

    /// <summary>Gives the watch a turn in the stream's sending loop.</summary>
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

    /// <summary>Restarts the watch at events that were not sent.</summary>
    public void Repeat(WatchItem.Events unsent)
    {
        _told = _toldBefore;
        Watch = Watch.Again(unsent);
        Watch.Start();
    }
}
