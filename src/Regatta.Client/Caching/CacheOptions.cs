namespace Regatta.Client.Caching;

/// <summary>The settings of a <see cref="TableCache{T}"/>. Immutable.</summary>
/// <typeparam name="T">The type of the values.</typeparam>
public sealed record CacheOptions<T>
{
    /// <summary>
    /// Checks each value once, after it is parsed. Returns what is wrong, or null if the value is valid. An exception also counts as
    /// invalid. The cache rejects every revision that has an invalid value, and keeps its last good snapshot.
    /// </summary>
    public Func<T, string?>? ValidateValue { get; init; }

    /// <summary>
    /// Checks each snapshot with new content before readers get it, for rules that span keys. Returns what is wrong, or null. An exception
    /// also rejects the snapshot. It is never called concurrently, and later revisions wait for it. Rejected content is checked again at
    /// least every ten seconds while a node answers.
    /// </summary>
    public Func<CacheSnapshot<T>, ValueTask<string?>>? ValidateSnapshot { get; init; }

    /// <summary>
    /// A file that keeps the last good snapshot, so that the application can start while no site answers. Each cache needs its own. Only
    /// the file's owner can read it. If null, every start needs a site.
    /// </summary>
    public string? SnapshotFile { get; init; }

    /// <summary>
    /// How long the start waits for a valid revision if there is no snapshot in the file. A list that has begun to arrive by then is
    /// finished. Parsing and validating it, or the file, can take as long again, and at least ten seconds. At most a day.
    /// </summary>
    public TimeSpan StartTimeout { get; init; } = TimeSpan.FromSeconds(10);

    /// <summary>
    /// The limit on the size of the content: the bytes of all keys and values, and 256 bytes more for each key. Parsed values need memory
    /// in addition, and listing the keys again briefly needs as much again. The default is 512 MiB.
    /// </summary>
    public long MaxBytes { get; init; } = 512L << 20;

    /// <summary>The staleness above which the state is <see cref="CacheState.Stale"/>. Reads still work. At least ten seconds.</summary>
    public TimeSpan MaxStaleness { get; init; } = TimeSpan.FromSeconds(30);

    /// <summary>
    /// The name under which the cache accepts or rejects staged releases. Each cache of a table needs its own, or one would answer for the
    /// other. If null, it is <c>PROGRAM@HOST PREFIX (TYPE)</c>.
    /// </summary>
    public string? Application { get; init; }

    /// <summary>
    /// Called when the state changes, and when a revision is rejected for a new reason. It is called on any thread, but never
    /// concurrently. It must not block, and its exceptions are ignored.
    /// </summary>
    public Action<CacheStatus>? StatusChanged { get; init; }

    /// <summary>Until this completes, a snapshot can still prove bad. So the cache accepts no release, and writes no file.</summary>
    internal Task ApplicationStarted { get; init; } = Task.CompletedTask;

    /// <exception cref="ArgumentException">An option is out of range.</exception>
    internal void ThrowIfInvalid()
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(StartTimeout, TimeSpan.Zero);
        ArgumentOutOfRangeException.ThrowIfGreaterThan(StartTimeout, TimeSpan.FromDays(1));
        ArgumentOutOfRangeException.ThrowIfNegativeOrZero(MaxBytes);
        ArgumentOutOfRangeException.ThrowIfLessThan(MaxStaleness, TimeSpan.FromSeconds(10));
        if (Application is not null)
            ArgumentException.ThrowIfNullOrWhiteSpace(Application);
        if (SnapshotFile is not null)
            ArgumentException.ThrowIfNullOrWhiteSpace(SnapshotFile);
    }
}
