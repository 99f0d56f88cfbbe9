using Google.Protobuf;

namespace Regatta.Client;

/// <summary>
/// A client of one site. <see cref="Table"/> returns the everyday API, and <c>CacheJsonAsync</c> keeps keys in memory. The properties give
/// all of the site's services, with the protobuf messages of the gRPC API. All calls have failover, deadlines and one exception type.
/// Connections are opened on demand. Thread-safe.
/// </summary>
public sealed class RegattaClient : IDisposable
{
    private readonly FailoverCallRunner _runner;

    /// <exception cref="ArgumentException">An option is invalid.</exception>
    /// <exception cref="Security.CertificateException">A certificate file cannot be used.</exception>
    public RegattaClient(ClientOptions options)
    {
        ArgumentNullException.ThrowIfNull(options);
        options.ThrowIfInvalid();
        _runner = new FailoverCallRunner(options);
        Options = options;
        Kv = new KeyValueCalls(_runner);
        Tables = new TableCalls(_runner);
        Cluster = new ClusterCalls(_runner);
        Site = new SiteCalls(_runner);
        Access = new AccessCalls(_runner);
        Quotas = new QuotaCalls(_runner);
        Backups = new BackupCalls(_runner);
        History = new HistoryCalls(_runner);
        Imports = new ImportCalls(_runner);
        Releases = new ReleaseCalls(_runner);
        Leases = new LeaseCalls(_runner, Kv, options.Clock);
    }

    public KeyValueCalls Kv { get; }

    public TableCalls Tables { get; }

    public ClusterCalls Cluster { get; }

    public SiteCalls Site { get; }

    public AccessCalls Access { get; }

    public QuotaCalls Quotas { get; }

    public BackupCalls Backups { get; }

    public HistoryCalls History { get; }

    public ImportCalls Imports { get; }

    public ReleaseCalls Releases { get; }

    public LeaseCalls Leases { get; }

    internal ClientOptions Options { get; }

    internal TimeProvider Clock => Options.Clock;

    /// <summary>Returns the everyday API of one table. This makes no call, so it does not check that the table exists.</summary>
    public IKeyValueTable Table(string name)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        return new KeyValueTable(Kv, name);
    }

    public void Dispose() => _runner.Dispose();

    /// <summary>Returns the session of a table's calls, or null if sessions are turned off.</summary>
    internal Session? GetSession(string table) => _runner.GetSession(ByteString.CopyFromUtf8(table));
}
