using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;

namespace Regatta.Security;

/// <summary>
/// Provides the current TLS certificates of a process and reloads them when their files change; see <see cref="ReloadedFiles{T}"/>.
/// Thread-safe.
/// </summary>
public sealed partial class CertificateStore
{
    private readonly ReloadedFiles<Certificates> _files;
    private readonly TrustedConnections _connections = new();
    private readonly ILogger _logger;

    /// <exception cref="CertificateException">A certificate or key file is missing or invalid.</exception>
    public CertificateStore(CertificateFiles files, TimeProvider time, ILogger logger)
        : this(files, time, logger, skipFirstDateCheck: false)
    {
    }

    /// <param name="skipFirstDateCheck">
    /// Whether the first certificate is used even if it is not valid by the clock. A replacement must always be valid.
    /// </param>
    internal CertificateStore(CertificateFiles files, TimeProvider time, ILogger logger, bool skipFirstDateCheck)
    {
        ArgumentNullException.ThrowIfNull(files);
        ArgumentNullException.ThrowIfNull(time);
        _logger = logger;
        _files = new ReloadedFiles<Certificates>(
            [files.Certificate, files.Key, files.Authorities, files.JoinAuthorities],
            () => Certificates.Load(files, skipFirstDateCheck && _files is null ? null : time.GetUtcNow(), _connections),
            renewed => LogRenewed(files.Certificate, renewed.NotAfter),
            error => LogRefused(error.Message),
            time);
        if (skipFirstDateCheck && Current.Certificate is { } local
            && PeerCertificateValidator.ValidateDates(local, time.GetUtcNow()) is { } problem)
            LogNotValid(files.Certificate, problem);
    }

    /// <summary>A store that has no certificate of its own and trusts the operating system's CAs.</summary>
    public static CertificateStore OfSystem { get; } = new(new CertificateFiles(), TimeProvider.System, NullLogger.Instance);

    /// <summary>The certificates from the most recent valid version of the files.</summary>
    public Certificates Current => _files.Current;

    /// <inheritdoc cref="TrustedConnections.IsKeyRevoked"/>
    internal Func<string, bool> IsKeyRevoked { get => _connections.IsKeyRevoked; init => _connections.IsKeyRevoked = value; }

    /// <summary>
    /// Closes the connections that were authenticated with a CA that has been removed from the trusted CA file. Call it regularly, from one
    /// thread at a time. A connection is closed only on the second call after the removal, which gives requests in flight time to finish.
    /// </summary>
    public void CloseUntrusted()
    {
        if (_connections.CloseUntrusted(Current))
            LogClosed();
    }

    /// <inheritdoc cref="ReloadedFiles{T}.Reload"/>
    internal void Reload() => _files.Reload();

    [LoggerMessage(LogLevel.Warning,
        "Connections closed: their certificates have expired, were revoked, or come from a CA that is no longer trusted")]
    private partial void LogClosed();

    [LoggerMessage(LogLevel.Error, "Certificate {File} is not valid by this node's clock; renew it, or set the clock. It {Reason}")]
    private partial void LogNotValid(string file, string reason);

    [LoggerMessage(LogLevel.Information, "Certificate {File} was read again; it expires at {NotAfter}")]
    private partial void LogRenewed(string file, DateTimeOffset? notAfter);

    [LoggerMessage(LogLevel.Error, "Changed certificates are not used; the node keeps the previous ones: {Reason}")]
    private partial void LogRefused(string reason);
}
