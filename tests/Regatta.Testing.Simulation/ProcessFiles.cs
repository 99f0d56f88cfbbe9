using Regatta.Security;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>The real files of this process's simulations. They are in memory where the system allows it, because nodes sync them.</summary>
public static class ProcessFiles
{
    private const string SharedMemory = "/dev/shm";

    // Chains are verified by the real clock.
    private static readonly DateTimeOffset Issued = Machine.Start.AddYears(-10);
    private static readonly TimeSpan Lifetime = TimeSpan.FromDays(36_500);
    private static readonly Lazy<CertificateAuthority> Authority = new(static () => CertificateAuthority.Create("ca", Issued, Lifetime));

    static ProcessFiles() => AppDomain.CurrentDomain.ProcessExit += static (_, _) => Directory.Delete(Root, recursive: true);

    internal static string Root { get; } = Directory.CreateDirectory(
        Path.Combine(Directory.Exists(SharedMemory) ? SharedMemory : Path.GetTempPath(), $"regatta-sim-{Guid.NewGuid():N}")).FullName;

    /// <summary>The certificate of a site's nodes. Access rules know them as <c>group:SITE</c>.</summary>
    public static CertificateFiles CertificateOf(string site)
    {
        string stem = Path.Combine(Root, site);
        CertificateFiles files = new() { Certificate = stem + ".crt", Key = stem + ".key", Authorities = stem + ".ca" };
        if (File.Exists(files.Key))
            return files;
        (string certificate, string key) = Authority.Value.Issue($"{site}.test", [$"{site}.test"], Issued, Lifetime, site);
        File.WriteAllText(files.Authorities, Authority.Value.Certificate);
        File.WriteAllText(files.Certificate, certificate);
        File.WriteAllText(files.Key, key);
        return files;
    }
}
