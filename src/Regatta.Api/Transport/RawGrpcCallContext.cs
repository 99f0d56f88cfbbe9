using System.Net.Sockets;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Transport;

/// <summary>The context of a call that bypasses the gRPC library, or has not reached it yet.</summary>
internal sealed class RawGrpcCallContext(HttpContext http, string method, DateTime deadline) : HttpCallContext(http, method, deadline)
{
    public RawGrpcCallContext(HttpContext http)
        : this(http, http.Request.Path.Value ?? "", DateTime.MaxValue)
    {
    }

    // Formats the client's address for the audit log, in the same way as the gRPC library.
    protected override string PeerCore
    {
        get
        {
            if (Http.Connection.RemoteIpAddress is { AddressFamily: AddressFamily.InterNetworkV6 } address)
                return $"ipv6:[{address}]:{Http.Connection.RemotePort}";
            return $"ipv4:{Http.Connection.RemoteIpAddress}:{Http.Connection.RemotePort}";
        }
    }
}
