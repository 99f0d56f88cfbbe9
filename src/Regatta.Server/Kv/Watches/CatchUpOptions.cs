namespace Regatta.Server.Kv.Watches;

/// <summary>Controls how the watches of a table catch up with its changelog. See <see cref="CatchUpScanner"/>.</summary>
/// <param name="WaitForTurn">Completes when the scanner may read its next page.</param>
internal sealed record CatchUpOptions(Func<CancellationToken, ValueTask> WaitForTurn)
{
    /// <summary>A watch that lags by at most this many bytes reads them alone, because that is cheap and needs no waiting.</summary>
    public long MaxSoloBytes { get; init; } = 16 << 10;

    /// <summary>One scan reads about this many bytes of the changelog. Then the scanner chooses again where to read.</summary>
    public long MaxScanBytes { get; init; } = 8 << 20;

    /// <summary>A scan ends for a key range once it has found this many revisions in it. Each takes 16 bytes of memory.</summary>
    public int MaxMatches { get; init; } = 256;

    /// <summary>The pause after a scan has reached the end of the changelog. Watches that resume meanwhile share the next scan.</summary>
    public TimeSpan Linger { get; init; } = TimeSpan.FromMilliseconds(100);
}
