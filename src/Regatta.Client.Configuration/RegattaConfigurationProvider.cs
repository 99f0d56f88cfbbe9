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
    private static readonly TimeSpan TryAgain = TimeSpan.FromSeconds(1);

    /// <summary>
    /// While the settings do not change, the cache file is rewritten at this interval to record that they are still up to date.
    /// </summary>
    private static readonly TimeSpan CopyInterval = TimeSpan.FromMinutes(1);

    private readonly CancellationTokenSource _stopping = new();
    private readonly ManualResetEventSlim _hasRead = new();
    private bool _isLoaded;

    // Only the FollowAsync loop uses the following fields, so they need no lock.
    private readonly Acknowledger _acknowledger = new(options);
    private TimeSpan? _staleness;
    private ConfigurationCopy? _saved;
    private (Dictionary<string, string?> Values, string Reason)? _refused;
    private string? _reported;

    public RegattaConfigurationStatus Status { get; private set; } = new(options.Table, 0, CurrentAt: null, Problem: null);

    private ByteString Table => ByteString.CopyFromUtf8(options.Table);

    private (ByteString First, ByteString AfterLast) Keys => KeyRanges.OfPrefix(options.Prefix);

    /// <summary>
    /// Starts loading the settings, and blocks only if there is no cache file. Later calls do nothing, because a watch keeps the values
    /// current.
    /// </summary>
    public override void Load()
    {
        if (_isLoaded)
            return;
        _isLoaded = true;
        if (options.CopyFile is { } file && ConfigurationCopy.Read(file, options.Table, options.Prefix) is { } copy)
        {
            Data = copy.Values;
            Status = Status with { Revision = copy.Revision, CurrentAt = copy.CurrentAt };
            _hasRead.Set();
        }

        _ = Task.Run(() => FollowAsync(_stopping.Token));
        if (_hasRead.Wait(options.StartTimeout) || options.IsOptional)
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
        // No need to wait for the background loop: once it sees the cancellation, it no longer uses _stopping or _hasRead.
        _stopping.Cancel();
        _stopping.Dispose();
        _hasRead.Dispose();
    }

    private async Task FollowAsync(CancellationToken stopping)
    {
        RegattaClient? client = null;
        while (!stopping.IsCancellationRequested)
        {
            try
            {
                client ??= new RegattaClient(options.Client with
                {
                    Application = options.Application,
                    Answered = options.Client.Answered + (answer => _staleness = answer.Staleness),
                });
                await ReadAndWatchAsync(client, stopping);
            }
            catch (Exception e) when (e is RegattaException or CertificateException)
            {
                Report(e.Message);
            }
            catch (OperationCanceledException) when (stopping.IsCancellationRequested)
            {
                break;
            }

            await Task.Delay(TryAgain, options.Client.Clock, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        client?.Dispose();
    }

    /// <summary>
    /// Reads the settings, then applies changes from a watch. Throws if the watch cannot continue, for example because the table was
    /// recreated. The caller then starts over.
    /// </summary>
    private async Task ReadAndWatchAsync(RegattaClient client, CancellationToken stopping)
    {
        Watermark watermark = await ReadWatermarkAsync(client, stopping);
        SortedDictionary<string, string> pairs = new(StringComparer.Ordinal);
        ulong revision = 0;
        await foreach (RangeResponse page in client.Kv.IterateAsync(
            new RangeRequest { Table = Table, Key = Keys.First, RangeEnd = Keys.AfterLast }, stopping))
        {
            revision = page.Header.Revision;
            foreach (KeyValue pair in page.Kvs)
                pairs[pair.Key.ToStringUtf8()] = pair.Value.ToStringUtf8();
        }

        await UpdateAsync(watermark.TimeOf(revision), isNew: true);
        CreateWatch request =
            new() { Table = Table, Key = Keys.First, RangeEnd = Keys.AfterLast, StartRevision = revision + 1, Progress = true };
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
            DateTimeOffset? currentAt = watermark.TimeOf(revision) ?? Status.CurrentAt;
            if (message.Events.Count == 0)
                watermark = await ReadWatermarkAsync(client, stopping);
            await UpdateAsync(watermark.TimeOf(revision) ?? currentAt, isNew: message.Events.Count > 0);
        }

        // Report an acceptance or rejection to the site only if the revision changed our settings (isNew). Otherwise, settings that were
        // already invalid would make us reject a release of unrelated keys.
        async Task UpdateAsync(DateTimeOffset? currentAt, bool isNew)
        {
            string? rejection = await TryPublishAsync(pairs, revision, currentAt);
            if (isNew)
                _acknowledger.Note(revision, rejection);
            string? failure = await _acknowledger.SendAsync(client, stopping);
            if (rejection is not null)
                Report($"newer settings were rejected: {rejection}" + (failure is null ? "" : $" (could not tell the site: {failure})"));
        }
    }

    /// <summary>
    /// Sends a small read to learn how stale the node's data is. The watch cannot show this, because it stays open even if the node's site
    /// is cut off.
    /// </summary>
    private async Task<Watermark> ReadWatermarkAsync(RegattaClient client, CancellationToken stopping)
    {
        DateTimeOffset asked = options.Client.Clock.GetUtcNow();
        _staleness = null;
        RangeResponse answer = await client.Kv.RangeAsync(new RangeRequest { Table = Table, Key = Keys.First, CountOnly = true }, stopping);
        return new Watermark(answer.Header.Revision, asked - _staleness);
    }

    /// <summary>Tries to apply new settings. If they are accepted, also updates the status and the cache file.</summary>
    /// <returns>Why the settings were rejected, or null if they were accepted.</returns>
    private async Task<string?> TryPublishAsync(SortedDictionary<string, string> pairs, ulong revision, DateTimeOffset? currentAt)
    {
        RegattaConfigurationStatus next = new(options.Table, (long)revision, currentAt, Problem: null);
        if (await TryApplyAsync(pairs, next) is { } reason)
            return reason;

        Status = next with { Problem = Save(new ConfigurationCopy(options.Table, options.Prefix, next.Revision, currentAt, new(Data))) };
        Report(Status.Problem);
        if (!_stopping.IsCancellationRequested)
            _hasRead.Set();
        return null;
    }

    /// <summary>
    /// Validates new settings and makes them visible to the application. Restores the previous settings if one of the application's change
    /// callbacks throws.
    /// </summary>
    /// <returns>Why the new settings were rejected, or null if they were accepted.</returns>
    private async Task<string?> TryApplyAsync(SortedDictionary<string, string> pairs, RegattaConfigurationStatus next)
    {
        Dictionary<string, string?> values;
        try
        {
            values = Settings.Of(pairs, options.Prefix);
            await ValidateAsync(values);
        }
        catch (Exception e)
        {
            // Validators are the application's code, and can throw anything.
            return e.Message;
        }

        // If a change callback has already thrown on these same values, reject them right away. Trying again would briefly expose the bad
        // values to the application.
        if (_refused is { } refused && AreEqual(refused.Values, values))
            return refused.Reason;
        _refused = null;
        if (AreEqual(Data, values))
            return null;
        (IDictionary<string, string?>, RegattaConfigurationStatus) lastGood = (Data, Status);
        (Data, Status) = (values, next);
        if (TellListeners() is not { } refusal)
            return null;
        (Data, Status) = lastGood;
        _refused = (values, refusal);
        _ = TellListeners();
        return refusal;
    }

    /// <summary>Runs the validators on the configuration that the application would have with these values.</summary>
    private async Task ValidateAsync(Dictionary<string, string?> values)
    {
        if (options.Validators.Count == 0)
            return;
        MemoryConfigurationProvider candidate = new(new MemoryConfigurationSource { InitialData = values });
        // Add this provider explicitly, because the configuration root does not list it during the first load.
        IEnumerable<IConfigurationProvider> sources = (root?.Providers ?? []).Union([this]);
        using ConfigurationRoot preview = new([.. sources.Select(source => new BorrowedProvider(source == this ? candidate : source))]);
        foreach (Func<IConfiguration, Task> validate in options.Validators)
            await validate(preview);
    }

    private void Report(string? problem)
    {
        Status = Status with { Problem = problem };
        if (problem == _reported)
            return;
        _reported = problem;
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
    private string? TellListeners()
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
    private string? Save(ConfigurationCopy copy)
    {
        if (options.CopyFile is not { } file
            || (_saved is not null && AreEqual(_saved.Values, copy.Values) && !IsMuchLater(copy.CurrentAt, _saved.CurrentAt)))
            return null;
        try
        {
            copy.Write(file);
            _saved = copy;
            return null;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            return $"the local copy (CopyFile) cannot be written: {e.Message}";
        }
    }

    private static bool IsMuchLater(DateTimeOffset? time, DateTimeOffset? before) =>
        time - (before ?? DateTimeOffset.MinValue) >= CopyInterval;

    private static bool AreEqual(IDictionary<string, string?> one, Dictionary<string, string?> other) =>
        one.Count == other.Count && other.All(value => one.TryGetValue(value.Key, out string? same) && same == value.Value);

    /// <summary>
    /// Says how fresh a revision is: <paramref name="Revision"/> includes all writes acknowledged before <paramref name="Time"/>.
    /// </summary>
    /// <param name="Time">Null if the node does not know how stale its data is.</param>
    private readonly record struct Watermark(ulong Revision, DateTimeOffset? Time)
    {
        /// <summary>Returns the time as of which the given revision is known to be up to date, or null if that is unknown.</summary>
        public DateTimeOffset? TimeOf(ulong revision) => revision >= Revision ? Time : null;
    }
}
