using System.Text.Json.Serialization.Metadata;
using Medallion.Threading;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Client.Caching;

namespace Regatta.Client.Hosting;

/// <summary>Registers the caches and the health check of one client. Not thread-safe.</summary>
public sealed class RegattaBuilder
{
    private readonly IServiceCollection _services;
    private readonly string? _clientName;
    private readonly string _firstTable;
    private readonly HashSet<string> _cacheCheckNames = [];

    /// <param name="clientName">The service key of the client, or null for none.</param>
    internal RegattaBuilder(IServiceCollection services, string? clientName, Func<ClientOptions> getOptions, string[] tables)
    {
        ArgumentNullException.ThrowIfNull(services);
        ArgumentNullException.ThrowIfNull(tables);
        string[] tableNames = tables.Length > 0 ? tables : ["default"];
        _services = services;
        _clientName = clientName;
        _firstTable = tableNames[0];

        AddOnce(clientName, _ => new RegattaClient(getOptions()), "To use several deployments, give each a name with AddKeyedRegatta.");
        AddTable(clientName, _firstTable);
        foreach (string table in tableNames)
            AddTable(clientName is null ? table : $"{clientName}/{table}", table);
        services.AddKeyedSingleton<IDistributedLockProvider>(
            clientName, (provider, _) => new RegattaLockProvider(GetClient(provider), _firstTable));
        // Creating the client validates its options.
        AddStartupStep((provider, _) => Task.FromResult(GetClient(provider)));
    }

    /// <summary>
    /// Registers a <see cref="TableCache{T}"/> of JSON values. The host loads it before it starts any other service, and does not start if
    /// that fails. Problems are logged, and the health check <c>regatta-cache:TABLE/PREFIX</c> reports them as Degraded.
    /// </summary>
    /// <param name="table">By default, the client's first table.</param>
    /// <param name="serviceKey">For several caches of the same type. By default, the client's name, if it has one.</param>
    /// <inheritdoc cref="CacheExtensions.CacheJsonAsync" path="/param"/>
    public RegattaBuilder AddJsonCache<T>(
        string prefix, JsonTypeInfo<T> type, CacheOptions<T>? options = null, string? table = null, string? serviceKey = null)
    {
        ArgumentNullException.ThrowIfNull(type);
        return AddCache(prefix, entry => entry.Json(type), options, table, serviceKey);
    }

    /// <summary>Like <see cref="AddJsonCache"/>, for values in any format.</summary>
    /// <param name="parse">Called once for each new value, never concurrently. If it throws, the cache rejects the revision.</param>
    public RegattaBuilder AddCache<T>(
        string prefix, Func<TableEntry, T> parse, CacheOptions<T>? options = null, string? table = null, string? serviceKey = null)
    {
        ArgumentNullException.ThrowIfNull(prefix);
        ArgumentNullException.ThrowIfNull(parse);
        options ??= new CacheOptions<T>();
        table ??= _firstTable;
        string? key = serviceKey ?? _clientName;

        AddOnce(key, CreateCache, "To register several caches of one type, give each a serviceKey.");
        AddStartupStep((provider, token) => GetCache(provider).StartAsync(token));
        string name = key is null ? $"regatta-cache:{table}/{prefix}" : $"regatta-cache:{key}:{table}/{prefix}";
        if (!_cacheCheckNames.Add(name))
            name += $":{typeof(T).Name}";
        AddHealthCheck(name, provider => new CacheHealthCheck(() => GetCache(provider).Status));
        return this;

        TableCache<T> GetCache(IServiceProvider provider) => provider.GetRequiredKeyedService<TableCache<T>>(key);

        TableCache<T> CreateCache(IServiceProvider provider)
        {
            CacheStatusLogger logger = new CacheStatusLogger().Attach(provider.GetRequiredService<ILoggerFactory>());
            CacheOptions<T> logged = options with { StatusChanged = logger.Report + options.StatusChanged };
            return GetClient(provider).CreateCache(table, prefix, parse, logged);
        }
    }

    /// <summary>
    /// Adds the health check <c>regatta</c>, or <c>regatta:NAME</c> for a named client. It reports Degraded if no node answers, because
    /// restarting the application would not help.
    /// </summary>
    public RegattaBuilder AddHealthCheck()
    {
        AddHealthCheck(_clientName is null ? "regatta" : $"regatta:{_clientName}", provider => new SiteHealthCheck(GetClient(provider)));
        return this;
    }

    private RegattaClient GetClient(IServiceProvider provider) => provider.GetRequiredKeyedService<RegattaClient>(_clientName);

    private void AddTable(string? key, string table)
    {
        ArgumentException.ThrowIfNullOrEmpty(table);
        AddOnce(key, provider => GetClient(provider).Table(table), "Name each table once, and do not name a client after a table.");
    }

    private void AddHealthCheck(string name, Func<IServiceProvider, IHealthCheck> create) =>
        _services.AddHealthChecks().Add(new HealthCheckRegistration(name, create, HealthStatus.Degraded, tags: null));

    private void AddStartupStep(Func<IServiceProvider, CancellationToken, Task> step) =>
        _services.AddSingleton<IHostedService>(provider => new StartupStep(token => step(provider, token)));

    private void AddOnce<TService>(string? key, Func<IServiceProvider, TService> create, string advice)
        where TService : class
    {
        if (_services.Any(service => service.ServiceType == typeof(TService) && Equals(service.ServiceKey, key)))
        {
            string withKey = key is null ? "without a key" : $"with the key '{key}'";
            throw new InvalidOperationException($"A {typeof(TService)} {withKey} is already registered. {advice}");
        }

        _services.AddKeyedSingleton(key, (provider, _) => create(provider));
    }
}
