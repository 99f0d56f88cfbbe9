using Regatta.Replication.Watch;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Watches;

/// <summary>
/// The server's state of one active watch in a client's <see cref="WatchStream"/>. Its events come from the table's <see
/// cref="TableWatches"/>.
/// </summary>
internal sealed class OpenWatch
{
    /// <summary>The client has been told that it is open.</summary>
    public volatile bool HasBegun;

    /// <summary>The client may know the table's chain hash. With it, one could guess the values of keys that one may not read.</summary>
    public volatile bool HasHashes;

    /// <summary>Why the client may not have it any more; null: it may.</summary>
    public volatile ServerError? Forbidden;

    /// <param name="isReady">Called when the watch has something to send.</param>
    public OpenWatch(WatchCommand.Create request, ServedTable table, TableWatches watches, WatchStart start, Action<OpenWatch> isReady)
    {
        (Request, Table, Start) = (request, table, start);
        Watch = watches.Watch(request.Keys, start, _ => isReady(this));
    }

    public WatchCommand.Create Request { get; }

    public long Id => Request.Id;

    public ServedTable Table { get; }

    /// <summary>The client's address and port.</summary>
    public required string Connection { get; init; }

    public WatchStart Start { get; }

    public Watch Watch { get; private set; }

    /// <summary>The revision of the last event that was sent; 0: none. For the stream's sending loop.</summary>
    public long LastSent { get; set; }

    /// <summary>Restarts the watch at events that were not sent.</summary>
    public void Repeat(WatchItem.Events unsent)
    {
        Watch = Watch.Again(unsent);
        Watch.Start();
    }
}
