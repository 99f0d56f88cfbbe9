using System.Net.Security;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.AspNetCore.Server.Kestrel.Core.Features;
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
        listen.Use(next => connection =>
        {
            connection.Features.Get<ClientConnection>()!.HandshakeEnded.SetResult();
            // Kestrel would close such a connection too, but would log an error each time, even for a balancer's health check.
            if (listen.Protocols == HttpProtocols.Http2 && !HasNegotiatedHttp2(connection))
                return Task.CompletedTask;
            return TlsWriteBatchingPipe.ServeAsync(connection, next);
        });
    }

    private static bool HasNegotiatedHttp2(ConnectionContext connection) =>
        connection.Features.Get<ISslStreamFeature>()!.SslStream.NegotiatedApplicationProtocol == SslApplicationProtocol.Http2;

    private void OnClientRefused(string reason)
    {
        if (_refusalLog.ShouldLog(out int refused))
            LogRefused(option, refused, reason);
    }

    [LoggerMessage(LogLevel.Warning, "{Option}: connections refused because of their certificates: {Refused}. The last one: {Reason}")]
    private partial void LogRefused(string option, int refused, string reason);
}
