using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Sweep;

/// <summary>A program that the sweep measures.</summary>
internal sealed record SweepStore(string Name, Func<SiteSpec, Site> Start)
{
    public static SweepStore OfRegatta(string name, string program) => new(name, spec => new RegattaSite(program, spec));

    // etcd keeps every revision, so the puts of large values would exceed its default quota of 2 GiB.
    public static async Task<SweepStore> OfEtcdAsync(string program) =>
        new(await EtcdSite.NameAsync(program), spec => new EtcdSite(program, spec.Nodes, spec.Tls, $"--quota-backend-bytes={8L << 30}"));
}
