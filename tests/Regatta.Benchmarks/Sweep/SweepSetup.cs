using System.Collections.Immutable;
using Regatta.Benchmarks.Sites;
using static Regatta.Benchmarks.Sweep.KeySet;

namespace Regatta.Benchmarks.Sweep;

/// <summary>A kind of site, and the keys that it has before its first row. Rows with the same setup share one site of each store.</summary>
/// <param name="Spec">Only the number of nodes applies to etcd.</param>
internal sealed record SweepSetup(SiteSpec Spec, ImmutableArray<KeySet> Content)
{
    public static readonly SweepSetup EtcdPort = new(new(HasEtcdPort: true), [Of128B, Of4kB, Of100kB, Of1MB]);

    public static readonly SweepSetup NoEtcdPort = new(new(), [Of128B, Of100kB]);

    public static readonly SweepSetup Secure = new(new(HasEtcdPort: true), [Of128B, Of100kB]) { HasTls = true };

    public static readonly SweepSetup FollowerSite = new(new(), [Of128B]) { HasFollowerSite = true };

    public static readonly SweepSetup ManyTables = new(new(), []);

    /// <summary>The content is larger than the changelog's limit.</summary>
    public static readonly SweepSetup FullChangelog =
        new(new(Nodes: 1, HasEtcdPort: true) { Options = ["--changelog.max-bytes=64MiB"] }, [Incompressible]);

    /// <summary>Whether all ports have TLS and client certificates, and the store has access rules.</summary>
    public bool HasTls { get; private init; }

    /// <summary>Whether Regatta gets the calls at a follower site with the same number of nodes. etcd has no such site.</summary>
    public bool HasFollowerSite { get; private init; }

    public async Task FillAsync(Site site)
    {
        using SweepClient client = await SweepClient.ConnectToLeaderAsync(site);
        Caller caller = new(client, seed: 0);
        foreach (KeySet keys in Content)
            await caller.FillAsync(keys).WaitAsync(SweepClient.Timeout, TimeProvider.System);
    }
}
