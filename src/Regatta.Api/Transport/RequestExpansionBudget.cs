using System.Runtime.CompilerServices;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Protocol.Parsing;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Charges a call for the growth of its request: the memory that it takes once it is decompressed and parsed, beyond what was reserved to
/// receive it. In a stream, each request replaces the charge for the one before. Thread-safe.
/// </summary>
internal sealed class RequestExpansionBudget(CallMemoryTracker call) : IParseMemoryBudget
{
    /// <summary>Growth that is not charged. It covers the objects around a key and a value.</summary>
    public const int FreeAllowanceBytes = 4 << 10;

    // The most that a stranger's request may take. Text doubles when it is parsed.
    private const int MaxUnauthenticatedBytes = 3 * CallMemoryTracker.MinChargeBytes;

    // The box is emptied when the call ends, because timers and tasks that the call has started keep its execution context.
    private static readonly AsyncLocal<StrongBox<RequestExpansionBudget?>> Ambient = new();

    private long _chargedBytes;
    private bool _isClosed;

    /// <summary>The budget of the running gRPC call. The library tells decompressors and parsers nothing about their call.</summary>
    /// <exception cref="OperationCanceledException">The call has ended.</exception>
    public static RequestExpansionBudget Current => Ambient.Value?.Value ?? throw new OperationCanceledException();

    /// <summary>Wraps an endpoint of the gRPC library, so that it runs with <see cref="Current"/>.</summary>
    public static RequestDelegate WithAmbientBudget(RequestDelegate endpoint, PortCallPolicy port) => async http =>
    {
        StrongBox<RequestExpansionBudget?> box = Ambient.Value = new(CallMemoryTracker.Of(http).ParseBudget);
        try
        {
            if (port.OidcIssuers is not null)
                await port.RefreshSigningKeysAsync(new RawGrpcCallContext(http));
            await endpoint(http);
        }
        finally
        {
            box.Value = null;
        }
    };

    /// <summary>Sets the memory that the request takes now. It cannot wait, because that memory is already in use.</summary>
    /// <exception cref="RpcException">The request takes too much memory, or too much for a stranger.</exception>
    public void SetChargedBytes(long bytes)
    {
        call.Connection.Owner.Heap?.TryCheckHeap();
        long growth = Math.Max(0, bytes - call.ReservedRequestBytes - FreeAllowanceBytes);
        if (growth == Volatile.Read(ref _chargedBytes))
            return;
        if (bytes > MaxUnauthenticatedBytes)
            call.RequireAuthentication();
        ClientConnections port = call.Connection.Owner;
        if (growth > port.Limits.MaxRequestExpansionBytes)
        {
            throw new ServerError(
                ErrorKind.RequestTooLarge,
                $"the request takes more than {port.Limits.MaxRequestExpansionBytes} bytes of memory once it is parsed; "
                    + "send fewer elements in one request, or raise limits.max-call-bytes").ToRpcException();
        }

        if (!TrySetChargedBytes(growth, port))
            throw port.MemoryExhaustedError();
    }

    /// <summary>Releases the charge. Later charges fail: a stream's reader can outlive its call.</summary>
    public void Close()
    {
        lock (call)
        {
            if (_chargedBytes > 0)
                TrySetChargedBytes(0, call.Connection.Owner);
            _isClosed = true;
        }
    }

    private bool TrySetChargedBytes(long growth, ClientConnections port)
    {
        lock (call)
        {
            if (_isClosed || !port.TryReserveExpansion(growth - _chargedBytes))
                return false;
            call.AddReservedBytes(growth - _chargedBytes);
            _chargedBytes = growth;
            return true;
        }
    }
}
