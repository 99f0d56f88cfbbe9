namespace Regatta.Server.Catalogue;

/// <summary>
/// The program that runs at the leader site, described by what it can do. <see cref="TableCatalogue.UpstreamKind"/> is the current one.
/// Each kind has one instance.
/// </summary>
/// <remarks>
/// What a kind does differently is in its <c>IUpstreamSource</c>, <c>IWriteForwarder</c>, <c>IUpstreamReadBarrier</c> and <c>ITakeover</c>.
/// </remarks>
internal sealed class UpstreamKind
{
    /// <summary>This program. A leader site also has this kind.</summary>
    public static readonly UpstreamKind Native = new()
    {
        Name = "Regatta",
        HasCatalogue = true,
        HasEpochs = true,
        HasFullApi = true,
        ComparesHistory = true,
        RepliesWithGroupIds = true,
        SendsWatermarks = true,
        SendsTableFiles = true,
        ExchangesReports = true,
        CanBeRelayed = true,
    };

    /// <summary>The program's name, for error messages.</summary>
    public required string Name { get; init; }

    /// <summary>Whether its list of tables and its access rules are a table that this site can replicate.</summary>
    public required bool HasCatalogue { get; init; }

    /// <summary>Whether it gossips site epochs, registers this site's nodes, and can hand over its role in a planned promotion.</summary>
    public required bool HasEpochs { get; init; }

    /// <summary>
    /// Whether follower sites can send it more than plain reads and writes: administration, dry runs, and conditions on versions and
    /// revisions.
    /// </summary>
    public required bool HasFullApi { get; init; }

    /// <summary>Whether it detects that this site's copy of a table has diverged from its own.</summary>
    public required bool ComparesHistory { get; init; }

    /// <summary>Whether the header of a reply has the id of the table's Raft group, which encodes the table's incarnation.</summary>
    public required bool RepliesWithGroupIds { get; init; }

    /// <summary>Whether it sends freshness watermarks. Without them, this site's staleness is unknown.</summary>
    public required bool SendsWatermarks { get; init; }

    /// <summary>Whether it sends a table's storage files, with which a node can repair or shrink its copy.</summary>
    public required bool SendsTableFiles { get; init; }

    /// <summary>Whether it accepts this site's health reports, and sends those of other sites.</summary>
    public required bool ExchangesReports { get; init; }

    /// <summary>Whether its follower sites can use a relay, or be one.</summary>
    public required bool CanBeRelayed { get; init; }
}
