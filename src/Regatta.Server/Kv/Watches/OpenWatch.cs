using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Watches;

/// <summary>The state of one active watch in a client's <see cref="WatchStream"/>.</summary>
internal sealed partial class OpenWatch
{
    /// <summary>Whether the Created message for this watch has been queued for the client.</summary>
    public volatile bool HasStarted;

    /// <summary>Needs read access to the whole table, because the hash could be used to guess the values of other keys.</summary>
    public volatile bool IncludesChainHash;

    /// <summary>The error that ends the watch because the client has lost access. Null while the watch is allowed.</summary>
    public volatile ServerError? AccessError;

    private readonly Lock _gate = new();
    private readonly IReadSources _sources;
    private readonly Func<ServedTable, TableWatches> _getTableWatches;
    private readonly Action<OpenWatch> _onReady;
    private bool _isClosed;

    /// <param name="onReady">Called when the watch has something to send.</param>
    public OpenWatch(
        WatchCommand.Create request, ServedTable table, ServedTable source, WatchStart start, IReadSources sources,
        Func<ServedTable, TableWatches> getWatches, Action<OpenWatch> onReady)
    {
        (Request, Table, SourceTable, Start, _reportedRevision) = (request, table, source, start, start.Revision - 1);
        (_sources, _getTableWatches, _onReady) = (sources, getWatches, onReady);
        Watch = Open();
    }

    public WatchCommand.Create Request { get; }

    public long Id => Request.Id;

    /// <summary>The table that the client has named.</summary>
    public ServedTable Table { get; }

    /// <summary>The table that the events come from: <see cref="Table"/>, or the target of its redirect.</summary>
    public ServedTable SourceTable { get; private set; }

    /// <summary>Has the newest revision of <c>SourceTable</c>, as clients see it.</summary>
    public ReplyHeader LatestHeader
    {
        get
        {
            if (SourceTable == Table)
                return Table.Header();
            return Table.Header(SourceTable.Group.Reader.RevisionScheme.ToClientRevision(SourceTable.Group.Reader.Revision));
        }
    }

    /// <summary>The client's address and port.</summary>
    public required string ClientAddress { get; init; }

    public required string ClientName { get; init; }

    /// <summary>A start revision that was ahead of the table might come from another incarnation.</summary>
    public required bool StartedInFuture { get; init; }

    /// <summary>Whether the table has yet to reach the revision before the watch's start.</summary>
    public bool IsWaitingForStart => StartedInFuture && Start.Revision - 1 > LatestHeader.Revision;

    /// <summary>Tells the observers of this watch that it has closed. Null if it has none.</summary>
    public WatchClosedHandler? OnClosed { get; set; }

    /// <summary>A position in the history of <c>SourceTable</c>.</summary>
    public WatchStart Start { get; private set; }

    public Watch Watch { get; private set; }

    /// <summary>The revision of the last event sent, or 0 if none. Used only by the stream's sending loop.</summary>
    public long LastSentRevision { get; set; }

    public void Wake() => _onReady(this);

    public void RequestProgress()
    {
        lock (_gate)
        {
            _isProgressPending = true;
            Watch.RequestProgress();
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

    public void Rewind(WatchItem.Events unsent)
    {
        _reportedRevision = _previousReportedRevision;
        Watch = Watch.RestartFrom(unsent);
        Watch.Start();
    }
}
