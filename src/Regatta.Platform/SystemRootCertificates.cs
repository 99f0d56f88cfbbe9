using System.Security.Cryptography.X509Certificates;

namespace Regatta.Platform;

/// <summary>
/// The operating system's trusted CAs. On Linux, .NET parses all of them before it builds its first certificate chain, even a chain that
/// must not trust them. That takes several times as long as the rest of a short command.
/// </summary>
public static class SystemRootCertificates
{
    private static readonly string[] CertPathVariables = ["SSL_CERT_FILE", "SSL_CERT_DIR"];

    /// <summary>
    /// On Linux, keeps this process from ever loading or trusting them. Child processes are not affected. Not thread-safe: call it before
    /// any connection is opened.
    /// </summary>
    public static void Disable()
    {
        if (!OperatingSystem.IsLinux())
            return;
        (string Name, string? Value)[] saved =
            [.. CertPathVariables.Select(static name => (name, Environment.GetEnvironmentVariable(name)))];
        foreach (string name in CertPathVariables)
            _ = LibC.SetVariable(name, "/dev/null", overwrite: 1);
        // .NET reads these variables only once, from the C library's environment.
        using (X509Store store = new(StoreName.Root, StoreLocation.LocalMachine, OpenFlags.ReadOnly))
            _ = store.Certificates;
        foreach ((string name, string? value) in saved)
            _ = value is null ? LibC.UnsetVariable(name) : LibC.SetVariable(name, value, overwrite: 1);
    }
}
