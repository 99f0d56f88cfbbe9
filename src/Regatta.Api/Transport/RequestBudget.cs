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
internal sealed class RequestBudget(CallMemory call) : IParseBudget
{
    /// <summary>Growth that is not charged. It covers the objects around a key and a value.</summary>
    public const int FreeBytes = 4 << 10;

    // The most that a stranger's request may take. Text doubles when it is parsed.
    private const int StrangerBytes = 3 * CallMemory.Least;

    // The box is emptied when the call ends, because timers and tasks that the call has started keep its execution context.
    private static readonly AsyncLocal<StrongBox<RequestBudget?>> Ambient = new();

    private long _growth;
    private bool _isClosed;

    /// <summary>The budget of the running gRPC call. The library tells decompressors and parsers nothing about their call.</summary>
    /// <exception cref="OperationCanceledException">The call has ended.</exception>
    public static RequestBudget Current => Ambient.Value?.Value ?? throw new OperationCanceledException();

    /// <summary>Wraps an endpoint of the gRPC library, so that it runs with <see cref="Current"/>.</summary>
    public static RequestDelegate Providing(RequestDelegate endpoint, Port port) => async http =>
    {
        StrongBox<RequestBudget?> box = Ambient.Value = new(CallMemory.Of(http).Request);
        try
        {
            if (port.IdTokens is not null)
                await port.PrepareAsync(new DirectCall(http));
            await endpoint(http);
        }
        finally
        {
            box.Value = null;
        }
    };

    /// <summary>Sets the memory that the request takes now. It cannot wait, because that memory is already in use.</summary>
    /// <exception cref="RpcException">The request takes too much memory, or too much for a stranger.</exception>
    public void Charge(long bytes)
    {
        call.Connection.All.Heap?.Poll();
        long growth = Math.Max(0, bytes - call.Received - FreeBytes);
        if (growth == Volatile.Read(ref _growth))
            return;
        if (bytes > StrangerBytes)
            call.RefuseStranger();
        ClientConnections port = call.Connection.All;
        if (growth > port.Limits.RequestGrowth)
        {
            throw new ServerError(
                ErrorKind.RequestTooLarge,
                $"the request takes more than {port.Limits.RequestGrowth} bytes of memory once it is parsed; "
                    + "send fewer elements in one request, or raise limits.max-call-bytes").ToRpcException();
        }

        if (!TrySet(growth, port))
            throw port.Full();
    }

    /// <summary>Releases the charge. Later charges fail: a stream's reader can outlive its call.</summary>
    public void Close()
    {
        lock (call)
        {
            if (_growth > 0)
                TrySet(0, call.Connection.All);
            _isClosed = true;
        }
    }

    private bool TrySet(long growth, ClientConnections port)
    {
        lock (call)
        {
            if (_isClosed || !port.TryGrow(growth - _growth))
                return false;
            call.Count(growth - _growth);
            _growth = growth;
            return true;
        }
    }
}
