using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.AspNetCore.Server.Kestrel.Https;
using Microsoft.Extensions.Logging;
using Regatta.Security;

namespace Regatta.Api.Transport;

internal sealed record PortTlsSettings(CertificateStore Certificates, bool NeedsClientCertificate);

/// <summary>
/// Adds TLS to a port. Each handshake uses the most recently loaded certificates. When a client is rejected, the reason is logged, at most
/// once every ten seconds.
/// </summary>
internal sealed partial class TlsPort(string option, PortTlsSettings security, TimeProvider time, ILogger<TlsPort> logger)
{
    private static readonly TimeSpan HandshakeTimeout = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan RefusalLogInterval = TimeSpan.FromSeconds(10);

    private readonly LogThrottle _refusalLog = new(RefusalLogInterval, time);

    public PortTlsSettings TlsSettings => security;

    public void EnableTls(ListenOptions listen)
    {
        listen.UseHttps(new TlsHandshakeCallbackOptions
        {
            HandshakeTimeout = HandshakeTimeout,
            OnConnection = async context =>
            {
                ClientConnection connection = context.Connection.Features.Get<ClientConnection>()!;
                using CancellationTokenSource cancellation =
                    CancellationTokenSource.CreateLinkedTokenSource(context.CancellationToken, connection.Closed);
                await connection.Owner.HandshakeLimiter.EnterAsync(
                    connection.HandshakeEnded.Task, () => connection.Abort("its TLS handshake was slow while others waited"),
                    cancellation.Token);
                return TlsSettings.Certificates.Current.ForServer(
                    TlsSettings.NeedsClientCertificate, OnClientRefused,
                    () => connection.Close("one of its certificates is no longer valid", time), time);
            },
        });
        listen.Use(static next => connection =>
        {
            connection.Features.Get<ClientConnection>()!.HandshakeEnded.SetResult();
            return TlsWriteBatchingPipe.ServeAsync(connection, next);
        });
    }

    private void OnClientRefused(string reason)
    {
        if (_refusalLog.ShouldLog(out int refused))
            LogRefused(option, refused, reason);
    }

    [LoggerMessage(LogLevel.Warning, "{Option}: connections refused because of their certificates: {Refused}. The last one: {Reason}")]
    private partial void LogRefused(string option, int refused, string reason);
}
