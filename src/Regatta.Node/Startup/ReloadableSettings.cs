using Microsoft.Extensions.Logging;

namespace Regatta.Node.Startup;

/// <summary>What the hosting process can change while its nodes start or run. Thread-safe.</summary>
public sealed class ReloadableSettings(LogLevel logLevel)
{
    private volatile LogLevel _logLevel = logLevel;

    internal event Action? CertificateReloadRequested;

    /// <summary>The level by which the process filters its log. Nodes report it as their <c>log-level</c>.</summary>
    public LogLevel LogLevel
    {
        get => _logLevel;
        set => _logLevel = value;
    }

    /// <summary>Makes the nodes read their certificate files now. They log invalid files, and keep the previous certificates.</summary>
    public void ReloadCertificates() => CertificateReloadRequested?.Invoke();
}
