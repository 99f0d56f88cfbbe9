using Google.Protobuf;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Configuration.Memory;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;
using Regatta.Security;

namespace Regatta.Client.Configuration;

/// <summary>
/// A .NET configuration provider that reads a table and then watches it for changes. Until the first read completes, it serves the values
/// that an earlier run cached on disk.
/// </summary>
/// <param name="root">The application's configuration, whose other sources take part in validation; null if it is not available.</param>
internal sealed class RegattaConfigurationProvider(RegattaConfigurationOptions options, IConfigurationRoot? root)
    : ConfigurationProvider, IDisposable
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    /// <summary>
    /// While the settings do not change, the cache file is rewritten at this interval to record that they are still up to date.
    /// </summary>
    private static readonly TimeSpan CacheFileRewriteInterval = TimeSpan.FromMinutes(1);

    private readonly CancellationTokenSource _stopping = new();
    private readonly ManualResetEventSlim _initialLoadDone = new();
    private bool _isLoaded;

    // Only the RunWatchLoopAsync loop uses the following fields, so they need no lock.
    private readonly ReleaseAcknowledger _acknowledger = new(options);
    private TimeSpan? _lastReadStaleness;
    private CachedConfiguration? _cacheFileContent;
    private (Dictionary<string, string?> Values, string Reason)? _lastRejection;
    private string? _lastReportedProblem;

    public RegattaConfigurationStatus Status { get; private set; } = new(options.Table, 0, CurrentAt: null, Problem: null);

    private ByteString Table => ByteString.CopyFromUtf8(options.Table);

    private (ByteString First, ByteString AfterLast) KeyRange => KeyRanges.OfPrefix(options.Prefix);

    /// <summary>
    /// Starts loading the settings, and blocks only if there is no cache file. Later calls do nothing, because a watch keeps the values
    /// current.
    /// </summary>
    public override void Load()
    {
        if (_isLoaded)
            return;
        _isLoaded = true;
        if (options.CopyFile is { } file && CachedConfiguration.Read(file, options.Table, options.Prefix) is { } cached)
        {
            Data = cached.Values;
            Status = Status with { Revision = cached.Revision, CurrentAt = cached.CurrentAt };
            _initialLoadDone.Set();
        }

        _ = Task.Run(() => RunWatchLoopAsync(_stopping.Token));
        if (_initialLoadDone.Wait(options.StartTimeout) || options.IsOptional)
            return;
        Dispose();
        throw new InvalidOperationException(
            $"table {options.Table} could not be read within {options.StartTimeout.TotalSeconds} s, and there is no local copy: "
                + $"{Status.Problem ?? "no node has answered"}. Set {nameof(options.CopyFile)} to keep a copy for later starts, "
                + $"or {nameof(options.IsOptional)} to start without these settings.");
    }

    public void Dispose()
    {
        if (_stopping.IsCancellationRequested)
            return;
        // No need to wait for the background loop: once it sees the cancellation, it no longer uses _stopping or _initialLoadDone.
        _stopping.Cancel();
        _stopping.Dispose();
        _initialLoadDone.Dispose();
    }

    private async Task RunWatchLoopAsync(CancellationToken stopping)
    {
        RegattaClient? client = null;
        while (!stopping.IsCancellationRequested)
        {
            try
            {
                client ??= new RegattaClient(options.Client with
                {
                    Application = options.Application,
                    Answered = options.Client.Answered + (provenance => _lastReadStaleness = provenance.Staleness),
                });
                await ReadAndWatchAsync(client, stopping);
            }
            catch (Exception e) when (e is RegattaException or CertificateException)
            {
                ReportProblem(e.Message);
            }
            catch (OperationCanceledException) when (stopping.IsCancellationRequested)
            {
                break;
            }

            await Task.Delay(RetryDelay, options.Client.Clock, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        client?.Dispose();
    }

    /// <summary>
    /// Reads the settings, then applies changes from a watch. Throws if the watch cannot continue, for example because the table was
    /// recreated. The caller then starts over.
    /// </summary>
    private async Task ReadAndWatchAsync(RegattaClient client, CancellationToken stopping)
    {
        RevisionFreshness watermark = await ReadWatermarkAsync(client, stopping);
        SortedDictionary<string, string> pairs = new(StringComparer.Ordinal);
        ulong revision = 0;
        CreateWatch request = new() { Table = Table, Key = KeyRange.First, RangeEnd = KeyRange.AfterLast, Progress = true };
        await foreach (RangeResponse page in client.Kv.IterateAsync(
            new RangeRequest { Table = Table, Key = KeyRange.First, RangeEnd = KeyRange.AfterLast }, stopping))
        {
            revision = page.Header.Revision;
            (request.Epoch, request.StartRevision) = (page.Header.Epoch, revision + 1);
            foreach (KeyValue pair in page.Kvs)
                pairs[pair.Key.ToStringUtf8()] = pair.Value.ToStringUtf8();
        }

        await UpdateAsync(watermark.GetFreshAsOf(revision), hasChanged: true);
        await foreach (WatchResponse message in client.Kv.WatchAsync(request, stopping))
        {
            foreach (WatchEvent change in message.Events)
            {
                if (change.Type == WatchEvent.Types.Type.Delete)
                    pairs.Remove(change.Kv.Key.ToStringUtf8());
                else
                    pairs[change.Kv.Key.ToStringUtf8()] = change.Kv.Value.ToStringUtf8();
            }

            if (message.More)
                continue;
            revision = message.Header.Revision;
            DateTimeOffset? currentAt = watermark.GetFreshAsOf(revision) ?? Status.CurrentAt;
            if (message.Events.Count == 0)
                watermark = await ReadWatermarkAsync(client, stopping);
            await UpdateAsync(watermark.GetFreshAsOf(revision) ?? currentAt, hasChanged: message.Events.Count > 0);
        }

        // Report an acceptance or rejection to the site only if the revision changed our settings (hasChanged). Otherwise, settings that
        // were already invalid would make us reject a release of unrelated keys.
        async Task UpdateAsync(DateTimeOffset? currentAt, bool hasChanged)
        {
            string? rejection = await TryPublishAsync(pairs, revision, currentAt);
            if (hasChanged)
                _acknowledger.RecordVerdict(revision, rejection);
            string? failure = await _acknowledger.SendAsync(client, stopping);
            if (rejection is not null)
                ReportProblem(
                    $"newer settings were rejected: {rejection}" + (failure is null ? "" : $" (could not tell the site: {failure})"));
        }
    }

    /// <summary>
    /// Sends a small read to learn how stale the node's data is. The watch cannot show this, because it stays open even if the node's site
    /// is cut off.
    /// </summary>
    private async Task<RevisionFreshness> ReadWatermarkAsync(RegattaClient client, CancellationToken stopping)
    {
        DateTimeOffset requestedAt = options.Client.Clock.GetUtcNow();
        _lastReadStaleness = null;
        RangeResponse response =
            await client.Kv.RangeAsync(new RangeRequest { Table = Table, Key = KeyRange.First, CountOnly = true }, stopping);
        return new RevisionFreshness(response.Header.Revision, requestedAt - _lastReadStaleness);
    }

    /// <summary>Tries to apply new settings. If they are accepted, also updates the status and the cache file.</summary>
    /// <returns>Why the settings were rejected, or null if they were accepted.</returns>
    private async Task<string?> TryPublishAsync(SortedDictionary<string, string> pairs, ulong revision, DateTimeOffset? currentAt)
    {
        RegattaConfigurationStatus newStatus = new(options.Table, (long)revision, currentAt, Problem: null);
        if (await TryApplyAsync(pairs, newStatus) is { } reason)
            return reason;

        Status = newStatus with
        {
            Problem = SaveCache(new CachedConfiguration(options.Table, options.Prefix, newStatus.Revision, currentAt, new(Data))),
        };
        ReportProblem(Status.Problem);
        if (!_stopping.IsCancellationRequested)
            _initialLoadDone.Set();
        return null;
    }

    /// <summary>
    /// Validates new settings and makes them visible to the application. Restores the previous settings if one of the application's change
    /// callbacks throws.
    /// </summary>
    /// <returns>Why the new settings were rejected, or null if they were accepted.</returns>
    private async Task<string?> TryApplyAsync(SortedDictionary<string, string> pairs, RegattaConfigurationStatus newStatus)
    {
        Dictionary<string, string?> values;
        try
        {
            values = SettingsParser.FromPairs(pairs, options.Prefix);
            await ValidateAsync(values);
        }
        catch (Exception e)
        {
            // Validators are the application's code, and can throw anything.
            return e.Message;
        }

        // If a change callback has already thrown on these same values, reject them right away. Trying again would briefly expose the bad
        // values to the application.
        if (_lastRejection is { } rejection && AreEqual(rejection.Values, values))
            return rejection.Reason;
        _lastRejection = null;
        if (AreEqual(Data, values))
            return null;
        (IDictionary<string, string?>, RegattaConfigurationStatus) lastGood = (Data, Status);
        (Data, Status) = (values, newStatus);
        if (NotifyListeners() is not { } error)
            return null;
        (Data, Status) = lastGood;
        _lastRejection = (values, error);
        _ = NotifyListeners();
        return error;
    }

    /// <summary>Runs the validators on the configuration that the application would have with these values.</summary>
    private async Task ValidateAsync(Dictionary<string, string?> values)
    {
        if (options.Validators.Count == 0)
            return;
        MemoryConfigurationProvider candidate = new(new MemoryConfigurationSource { InitialData = values });
        // Add this provider explicitly, because the configuration root does not list it during the first load.
        IEnumerable<IConfigurationProvider> sources = (root?.Providers ?? []).Union([this]);
        using ConfigurationRoot preview =
            new([.. sources.Select(source => new NonOwningConfigurationProvider(source == this ? candidate : source))]);
        foreach (Func<IConfiguration, Task> validate in options.Validators)
            await validate(preview);
    }

    private void ReportProblem(string? problem)
    {
        Status = Status with { Problem = problem };
        if (problem == _lastReportedProblem)
            return;
        _lastReportedProblem = problem;
        try
        {
            options.ProblemChanged?.Invoke(Status);
        }
        catch (Exception)
        {
            // An exception from the application's callback must not stop updates. The problem is still visible in Status.
        }
    }

    /// <summary>
    /// Invokes the application's configuration change callbacks. A callback may throw on an invalid value, such as a mistyped log level.
    /// This method catches the exception, so that a corrected value can still be loaded later.
    /// </summary>
    /// <returns>The exception's message, or null if no callback threw.</returns>
    private string? NotifyListeners()
    {
        try
        {
            OnReload();
            return null;
        }
        catch (AggregateException e)
        {
            return e.GetBaseException().Message;
        }
    }

    /// <returns>An error message if the cache file could not be written; otherwise null.</returns>
    private string? SaveCache(CachedConfiguration cached)
    {
        if (options.CopyFile is not { } file
            || (_cacheFileContent is not null && AreEqual(_cacheFileContent.Values, cached.Values)
                && !IsCacheRewriteDue(cached.CurrentAt, _cacheFileContent.CurrentAt)))
            return null;
        try
        {
            cached.Write(file);
            _cacheFileContent = cached;
            return null;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            return $"the local copy (CopyFile) cannot be written: {e.Message}";
        }
    }

    private static bool IsCacheRewriteDue(DateTimeOffset? time, DateTimeOffset? savedAt) =>
        time - (savedAt ?? DateTimeOffset.MinValue) >= CacheFileRewriteInterval;

    private static bool AreEqual(IDictionary<string, string?> left, Dictionary<string, string?> right) =>
        left.Count == right.Count && right.All(value => left.TryGetValue(value.Key, out string? leftValue) && leftValue == value.Value);

    /// <summary>
    /// Says how fresh a revision is: <paramref name="Revision"/> includes all writes acknowledged before <paramref name="Time"/>.
    /// </summary>
    /// <param name="Time">Null if the node does not know how stale its data is.</param>
    private readonly record struct RevisionFreshness(ulong Revision, DateTimeOffset? Time)
    {
        /// <summary>Returns the time as of which the given revision is known to be up to date, or null if that is unknown.</summary>
        public DateTimeOffset? GetFreshAsOf(ulong revision) => revision >= Revision ? Time : null;
    }
}
