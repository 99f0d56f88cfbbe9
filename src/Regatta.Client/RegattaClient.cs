namespace Regatta.Client;

/// <summary>
/// A client for all of a site's services, such as KV, Tables, Leases, Backup, History and Releases. Its methods take and return the
/// protobuf messages of the gRPC API. On top of plain gRPC, it provides failover, deadlines, a single exception type and bulk writes.
/// Connections are opened on demand. Thread-safe.
/// </summary>
public sealed class RegattaClient : IDisposable
{
    private readonly FailoverCallRunner _runner;

    /// <exception cref="Security.CertificateException">A certificate file cannot be used.</exception>
    public RegattaClient(ClientOptions options)
    {
        _runner = new FailoverCallRunner(options);
        Clock = options.Clock;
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

    internal TimeProvider Clock { get; }

    /// <summary>Returns a simplified API for one table, with string keys.</summary>
    public IKeyValueTable Table(string name) => new KeyValueTable(this, name);

    public void Dispose() => _runner.Dispose();
}
