using Microsoft.Extensions.Logging.Abstractions;
using Regatta.Security;

namespace Regatta.Benchmarks.Sites;

/// <summary>A CA with one certificate for all nodes and three for clients. Disposing deletes their files.</summary>
internal sealed class SiteCertificates : IDisposable
{
    public const string Node = "127.0.0.1";

    /// <summary>The administrator. etcd requires this name.</summary>
    public const string Root = "root";

    /// <summary>May only read and write. All loads use it.</summary>
    public const string User = "load";

    /// <summary>Has no rights.</summary>
    public const string Unauthorized = "stranger";

    private readonly string _directory = Directory.CreateTempSubdirectory("regatta-bench-").FullName;

    public static async Task<SiteCertificates> CreateAsync(string regatta)
    {
        SiteCertificates created = new();
        await NodeProcesses.RunAsync(
            regatta, "certs", "create", $"--dir={created._directory}", $"--nodes={Node}", $"--clients={Root},{User},{Unauthorized}");
        return created;
    }

    public CertificateStore StoreOf(string name) => new(FilesOf(name), TimeProvider.System, NullLogger.Instance);

    /// <summary>Sets three options of a program to the files of <paramref name="name"/>.</summary>
    public string[] Options(string name, string certificate, string key, string authorities)
    {
        CertificateFiles files = FilesOf(name);
        return [$"{certificate}={files.Certificate}", $"{key}={files.Key}", $"{authorities}={files.Authorities}"];
    }

    public void Dispose() => Directory.Delete(_directory, recursive: true);

    private CertificateFiles FilesOf(string name) =>
        new() { Certificate = $"{_directory}/{name}.crt", Key = $"{_directory}/{name}.key", Authorities = $"{_directory}/ca.crt" };
}
