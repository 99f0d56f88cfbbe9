using System.Collections.Immutable;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Replication.Pull;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Server.Options;

namespace Regatta.Api.RemoteSites;

internal static class LeaderSiteChannelFactory
{
    /// <param name="firstIndex">Index of the first endpoint to use. The nodes of a site should use different ones.</param>
    /// <param name="slowPings">
    /// True to send keepalive pings less often. Go Regatta closes connections that ping more than once every 30 seconds.
    /// </param>
    /// <param name="connectSeconds">
    /// The connect timeout. A short one detects an unresponsive node sooner, but makes high-latency links unusable.
    /// </param>
    /// <param name="isLocalSite">Recognizes the addresses of this site's own nodes, which are never reached through a proxy.</param>
    /// <param name="waitsForSlowLookup">False if a failed connection is retried, and calls should fail early meanwhile.</param>
    public static ChannelSet Open(
        ImmutableArray<Uri> addresses, int maxReceiveBytes, int firstIndex, bool slowPings, CertificateStore certificates,
        ServerOptions options, TimeProvider time, OpenChannel? openChannel, int connectSeconds = 3, Func<Uri, bool>? isLocalSite = null,
        bool waitsForSlowLookup = true) =>
        new(
                addresses,
                new ChannelSettings
                {
                    ConnectTimeout = TimeSpan.FromSeconds(connectSeconds),
                    WaitsForSlowLookup = waitsForSlowLookup,
                    PingDelay = TimeSpan.FromSeconds(slowPings ? 40 : 5),
                    PingTimeout = TimeSpan.FromSeconds(5),
                    MaxReceiveBytes = maxReceiveBytes,
                    LimitsResponseMemory = true,
                    // Large enough to receive a chunk of a snapshot file without waiting for HTTP/2 window updates.
                    StreamWindowBytes = 2 << 20,
                    Clock = time,
                    OpenChannel = openChannel,
                    ConnectTo = options.ReplicationConnectTo,
                    ProxySelector = address => isLocalSite?.Invoke(address) == true ? null : HttpsProxy.FromEnvironment,
                    Certificates = certificates,
                    FormatVersion = WireVersion.Current,
                },
                firstIndex);

    public static LeaderSiteException ToException(RpcException e, Uri address, bool isSwitch = false) =>
        new(GetFailureKind(e), DescribeFailure(e, address), e) { IsConnectionFailure = BrokenCall.Broke(e), IsNodeSwitch = isSwitch };

    /// <summary>
    /// Whether the next request should go to another node, because this one is unreachable, has damaged data or denies access.
    /// </summary>
    public static bool IsNodeFault(RpcException e) =>
        GetFailureKind(e) == LeaderSiteFailure.Unreachable || e.StatusCode == StatusCode.DataLoss || IsAccessDenied(e);

    /// <summary>Whether the other node answered and denied this site access. A failed TLS handshake does not count.</summary>
    public static bool IsAccessDenied(RpcException e) =>
        e.StatusCode is StatusCode.PermissionDenied or StatusCode.Unauthenticated && !BrokenCall.Broke(e);

    public static string DescribeFailure(RpcException e, Uri address)
    {
        return UntrustedText.SanitizeLine(e switch
        {
            _ when BrokenCall.NeverSent(e) => $"no node of the leader site answers at {address.Authority} ({BrokenCall.Cause(e)})",
            _ when BrokenCall.Cause(e) is { } cause => $"the connection to the leader site's node at {address.Authority} broke ({cause})",
            { StatusCode: StatusCode.Cancelled } => $"the call to the leader site's node at {address.Authority} was cancelled",
            { Status.Detail: { Length: > 0 } detail } => $"the leader site's node at {address.Authority} says: {detail}",
            _ => $"the leader site's node at {address.Authority} answers {e.StatusCode} without a reason",
        });
    }

    private static LeaderSiteFailure GetFailureKind(RpcException e) => e.StatusCode switch
    {
        StatusCode.NotFound => LeaderSiteFailure.NoTable,
        StatusCode.InvalidArgument or StatusCode.FailedPrecondition or StatusCode.Unimplemented or StatusCode.ResourceExhausted
            or StatusCode.DataLoss => LeaderSiteFailure.Refused,
        _ => IsAccessDenied(e) ? LeaderSiteFailure.Refused : LeaderSiteFailure.Unreachable,
    };
}
