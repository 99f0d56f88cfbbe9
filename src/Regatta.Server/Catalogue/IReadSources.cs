using Regatta.Server.Calls;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Says which table serves the reads, watches and session checks of the table that a client has named. That is the table itself, unless a
/// feature redirects them. Thread-safe, and never blocks.
/// </summary>
internal interface IReadSources
{
    /// <summary>Raised shortly after a different table starts to serve the reads of a table.</summary>
    WakeAllSignal Changed { get; }

    /// <summary>Every read calls this, so it must allocate only after a change.</summary>
    /// <returns>Null if the table serves its own reads.</returns>
    ReadRedirect? FindRedirect(ServedTable? table);

    /// <summary>Whether a watch that the table itself cannot serve should wait, because it starts in a redirect's target.</summary>
    bool ShouldWatchAwaitTarget(ServedTable table, long startRevision);
}

internal static class ReadSourceExtensions
{
    /// <summary>Returns the table that serves the reads of the given table on this node.</summary>
    public static ServedTable GetReadSource(this IReadSources sources, ServedTable table) => sources.FindRedirect(table)?.Target ?? table;

    /// <summary>A read that another site forwarded uses the table that it names, because that site has already chosen.</summary>
    public static ReadRedirect? FindRedirectFor(this IReadSources sources, Call call, ServedTable? table)
    {
        ReadRedirect? redirect = sources.FindRedirect(table);
        if (redirect is not null && call.IsFromSite)
            return redirect with { Target = null };
        return redirect;
    }

    /// <summary>Returns a reply header with the newest revision that readers of the table can see on this node.</summary>
    public static ReplyHeader LatestHeader(this IReadSources sources, ServedTable table)
    {
        if (sources.FindRedirect(table) is not { } redirect)
            return table.Header();
        return table.Header(redirect.ToClientRevision(redirect.Source.Group.Reader.Revision));
    }
}

/// <summary>The default: every table serves its own reads.</summary>
internal sealed class DirectReadSources : IReadSources
{
    public WakeAllSignal Changed { get; } = new();

    public ReadRedirect? FindRedirect(ServedTable? table) => null;

    public bool ShouldWatchAwaitTarget(ServedTable table, long startRevision) => false;
}
