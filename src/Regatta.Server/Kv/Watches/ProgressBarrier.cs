using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Brings all watches of a stream to one revision, for a <see cref="WatchMessage.StreamProgress"/>. Later events are held back until the
/// slowest watch is there, so constant writes cannot delay the answer. Used by the stream's sending loop only.
/// </summary>
internal sealed class ProgressBarrier
{
    private readonly OpenWatch[] _watches;
    private readonly HashSet<OpenWatch> _lagging;

    private ProgressBarrier(OpenWatch[] watches, long revision)
    {
        (_watches, _lagging, Header) = (watches, [.. watches], watches[0].Table.Header(revision));
        foreach (OpenWatch watch in watches)
            watch.Watch.AskForProgress(revision);
    }

    /// <summary>Has the revision: the table's newest when the client asked.</summary>
    public ReplyHeader Header { get; }

    public bool IsReached => _lagging.Count == 0;

    /// <returns>Null: there is no single revision that can be reported for all these watches.</returns>
    public static ProgressBarrier? Begin(OpenWatch[] watches)
    {
        if (watches is not [var first, ..])
            return null;
        // A watch can read a revision from the changelog just before the table reports it.
        long revision = Math.Max(first.Newest.Revision, watches.Max(static watch => watch.LastSent));
        // A client resumes after the reported revision, and would get events from before the start of its watch.
        return watches.All(watch => watch.Table.Group == first.Table.Group && watch.Source.Group == first.Source.Group
                && watch.Start.Revision <= revision + 1 && !watch.AwaitsRing)
            ? new ProgressBarrier(watches, revision)
            : null;
    }

    /// <summary>The watch has sent its events up to the revision, or has ended.</summary>
    public void Arrive(OpenWatch watch) => _lagging.Remove(watch);

    /// <summary>Lets the watches send what was held back.</summary>
    public void Release()
    {
        foreach (OpenWatch watch in _watches)
            watch.Watch.Start();
    }
}
