using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Configuration.Memory;
using Regatta.Client.Caching;

namespace Regatta.Client.Configuration;

/// <summary>A .NET configuration provider that shows the snapshots of a <see cref="TableCache{T}"/> as settings.</summary>
internal sealed class RegattaConfigurationProvider : ConfigurationProvider, IDisposable
{
    private readonly RegattaConfigurationOptions _options;
    private readonly IConfigurationRoot? _root;
    private readonly TableCache<KeySettings> _cache;
    private bool _isLoaded;

    // The latest settings on which a reload listener threw.
    private (Dictionary<string, string?> Values, string Reason)? _refusedByListener;

    /// <param name="root">The application's configuration, whose other sources take part in validation; null if unavailable.</param>
    public RegattaConfigurationProvider(RegattaConfigurationOptions options, IConfigurationRoot? root)
    {
        _options = options;
        _root = root;
        CacheOptions<KeySettings> cacheOptions = new()
        {
            // Applying the settings is the last check, because a reload listener can refuse them.
            ValidateSnapshot = TryApplyAsync,
            SnapshotFile = options.SnapshotFile,
            ApplicationStarted = options.ApplicationStarted,
            StartTimeout = options.StartTimeout,
            Application = options.Application,
            StatusChanged = options.StatusChanged,
        };
        string prefix = options.Prefix;
        _cache = new TableCache<KeySettings>(
            options.Client, clientSession: null, options.Table, prefix, entry => SettingsParser.Parse(entry, prefix), cacheOptions);
    }

    public CacheStatus Status => _cache.Status;

    /// <summary>Waits for the first settings. Later calls do nothing, because the cache keeps them current.</summary>
    [SuppressMessage("Usage", "VSTHRD002", Justification = "The framework loads configuration synchronously.")]
    public override void Load()
    {
        if (_isLoaded)
            return;
        _isLoaded = true;
        try
        {
            Task.Run(() => _cache.StartAsync(CancellationToken.None)).GetAwaiter().GetResult();
        }
        catch (RegattaException) when (_options.IsOptional)
        {
            // The cache keeps trying, and its status has the reason.
        }
        catch (RegattaException e)
        {
            Dispose();
            throw new InvalidOperationException($"{e.Message}. To start without these settings, set {nameof(_options.IsOptional)}.", e);
        }
    }

    public void Dispose() => _cache.Dispose();

    private static bool AreEqual(IDictionary<string, string?> left, Dictionary<string, string?> right) =>
        left.Count == right.Count && right.All(value => left.TryGetValue(value.Key, out string? leftValue) && leftValue == value.Value);

    /// <summary>Validates new settings and shows them to the application. Restores the previous ones if a reload listener throws.</summary>
    /// <returns>Why the settings were rejected, or null if they were accepted.</returns>
    private async ValueTask<string?> TryApplyAsync(CacheSnapshot<KeySettings> snapshot)
    {
        Dictionary<string, string?> values = SettingsParser.Merge(snapshot);
        await ValidateAsync(values).ConfigureAwait(false);
        // Another attempt would briefly show the bad values again.
        if (_refusedByListener is { } refused && AreEqual(refused.Values, values))
            return refused.Reason;
        _refusedByListener = null;
        if (AreEqual(Data, values))
            return null;

        IDictionary<string, string?> lastGood = Data;
        Data = values;
        if (NotifyListeners() is not { } error)
            return null;
        Data = lastGood;
        _refusedByListener = (values, error);
        _ = NotifyListeners();
        return error;
    }

    /// <summary>Runs the validators on the configuration that the application would have with these values.</summary>
    private async Task ValidateAsync(Dictionary<string, string?> values)
    {
        if (_options.Validators.Count == 0)
            return;
        MemoryConfigurationProvider candidate = new(new MemoryConfigurationSource { InitialData = values });
        // Add this provider explicitly, because the configuration root does not list it during the first load.
        IEnumerable<IConfigurationProvider> sources = (_root?.Providers ?? []).Union([this]);
        using ConfigurationRoot preview =
            new([.. sources.Select(source => new NonOwningConfigurationProvider(source == this ? candidate : source))]);
        foreach (Func<IConfiguration, Task> validate in _options.Validators)
            await validate(preview).ConfigureAwait(false);
    }

    /// <summary>Calls the application's reload listeners. One may throw on an invalid value, such as a mistyped log level.</summary>
    /// <returns>The exception's message, or null if no listener threw.</returns>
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
}
