namespace Regatta.Server.Members;

/// <summary>
/// What a version can read. A node writes what older versions cannot read only after it has asked the other nodes of its site; so they can
/// be upgraded one by one, and until then one can go back. Each version that adds such a thing has the next level.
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

    /// <summary>Of this version. Versions that do not know the question have 0.</summary>
    public const int Current = Traces;
}
