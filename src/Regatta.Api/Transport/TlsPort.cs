using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.AspNetCore.Server.Kestrel.Https;
using Microsoft.Extensions.Logging;
using Regatta.Security;

namespace Regatta.Api.Transport;

/// <summary>The TLS settings of one port: its certificates, and whether clients must present one.</summary>
internal sealed record PortSecurity(CertificateStore Certificates, bool NeedsClientCertificate);

/// <summary>
/// Adds TLS to a port. Each handshake uses the most recently loaded certificates. When a client is rejected, the reason is logged, at most
/// once every ten seconds.
/// </summary>
internal sealed partial class TlsPort(string option, PortSecurity security, TimeProvider time, ILogger<TlsPort> logger)
{
    private static readonly TimeSpan HandshakeTimeout = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan LogInterval = TimeSpan.FromSeconds(10);

    private readonly Lock _gate = new();
    private long _logged;
    private int _refused;

    public PortSecurity Security => security;

    public void Use(ListenOptions listen)
    {
        listen.UseHttps(new TlsHandshakeCallbackOptions
        {
            HandshakeTimeout = HandshakeTimeout,
            OnConnection = async context =>
            {
                ClientConnection connection = context.Connection.Features.Get<ClientConnection>()!;
                using CancellationTokenSource wait =
                    CancellationTokenSource.CreateLinkedTokenSource(context.CancellationToken, connection.Closed);
                await connection.All.Handshakes.EnterAsync(
                    connection.HandshakeEnded.Task, () => connection.Abort("its TLS handshake was slow while others waited"), wait.Token);
                return Security.Certificates.Current.ForServer(
                    Security.NeedsClientCertificate, Refused, () => connection.Close("its certificate is no longer valid", time), time);
            },
        });
        listen.Use(static next => connection =>
        {
            connection.Features.Get<ClientConnection>()!.HandshakeEnded.SetResult();
            return BatchedOutput.ServeAsync(connection, next);
        });
    }

    private void Refused(string reason)
    {
        lock (_gate)
        {
            _refused++;
            if (_logged != 0 && time.GetElapsedTime(_logged) < LogInterval)
                return;
            LogRefused(option, _refused, reason);
            (_logged, _refused) = (time.GetTimestamp(), 0);
        }
    }

    [LoggerMessage(LogLevel.Warning, "{Option}: connections refused because of their certificates: {Refused}. The last one: {Reason}")]
    private partial void LogRefused(string option, int refused, string reason);
}
