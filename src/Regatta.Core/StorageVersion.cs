namespace Regatta.Core;

/// <summary>The version of the formats in data directories and backups. Readers accept <c>Oldest &lt;= version &lt;= Current</c>.</summary>
public static class StorageVersion
{
    /// <summary>
    /// The newest version, which a node writes once all nodes and sites can read it. Raise it if an older build would misread the new data,
    /// and keep reading all earlier versions.
    /// </summary>
    public const int Current = 13;

    /// <summary>From this version on, large values are stored apart from their keys, and long changelog records in pieces.</summary>
    public const int SeparateValues = 13;

    /// <summary>From this version on, a copy of a table can say that its history is omitted.</summary>
    public const int OmittedHistory = 13;

    /// <summary>The version of the first release candidate. Never raise it. Earlier data is migrated through a running node.</summary>
    public const int Oldest = 12;

    /// <summary>From this version of <c>node.json</c> on, the build that wrote a data directory can have an etcd port.</summary>
    private const int FirstWithEtcdPort = 3;

    private const string Guide = "see docs/how-to/old-data.md";

    private const string MigrateAdvice =
        "with `--etcd.listen PORT=TABLE` for each table, and at a new site run `regatta migrate start TABLE --from HOST:PORT --once` and "
        + "`regatta migrate finish TABLE --from HOST:PORT`. That copies keys, values, revisions and leases, but no access rules, tokens, "
        + "quotas, release plans, or authors and messages of the history";

    private const string DumpAdvice =
        "and for each table pipe that build's `kv dump -t TABLE` into `regatta import - -t TABLE` at a new site. That copies keys "
        + "and values, but no revisions or history";

    public static bool IsReadable(int version) => version is >= Oldest and <= Current;

    /// <summary>Says why this build cannot read the data. Returns null if it can.</summary>
    /// <param name="subject">Names the data, such as "the backup". The message starts with this text.</param>
    /// <param name="version">0 if the data states none.</param>
    public static string? DescribeUnreadable(string subject, int version) => version switch
    {
        0 => $"{subject} states no storage version",
        < Oldest => $"{subject} has the older storage version {version}, but this build reads version {Oldest} and later",
        > Current => $"{subject} has the newer storage version {version}, but this build reads up to version {Current}",
        _ => null,
    };

    /// <summary>Says how to move the data of a data directory that this build cannot read.</summary>
    public static string AdviseOnDirectory(int version) => version switch
    {
        > Current => "Use the build that wrote it, or a later one",
        >= FirstWithEtcdPort => $"To migrate it, start the build that wrote it {MigrateAdvice}; {Guide}",
        _ => $"To migrate it, start the build that wrote it, {DumpAdvice}; {Guide}",
    };

    /// <summary>Says how to move the data of a backup that this build cannot read.</summary>
    public static string AdviseOnBackup(int version) => version > Current
        ? "use the build that wrote it, or a later one"
        : $"to migrate it, restore it with the build that wrote it, start that build {MigrateAdvice}; {Guide}";
}
