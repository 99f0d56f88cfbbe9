namespace Regatta.Server.Members;

/// <summary>
/// Version numbers for features that write data which older releases cannot read; each release that adds one has the next level. A node
/// uses such a feature only after it has asked the other nodes of its site for their levels. So nodes can be upgraded one by one, and
/// downgraded until the feature is used.
/// </summary>
internal static class FeatureLevel
{
    /// <summary>Site epochs: `regatta site promote`.</summary>
    public const int SiteEpochs = 1;

    /// <summary>Nodes can join and leave a site: `regatta node`.</summary>
    public const int SiteNodes = 2;

    /// <summary>Transactions of etcd's API.</summary>
    public const int EtcdApi = 3;

    /// <summary>Traces of writes.</summary>
    public const int Traces = 4;

    /// <summary>History breaks, and the other records that recovery writes.</summary>
    public const int Recovery = 5;

    /// <summary>Tables that are read-only while they are imported.</summary>
    public const int Imports = 6;

    /// <summary>Staged releases.</summary>
    public const int Releases = 7;

    /// <summary>Tables per site, join tokens and quotas.</summary>
    public const int Fleet = 8;

    /// <summary>Of this version. Versions that do not know the question have 0.</summary>
    public const int Current = Fleet;
}
