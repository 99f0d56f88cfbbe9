using System.Globalization;
using Grpc.Core;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.Extensions.Primitives;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>The server's end of a connection. It gives calls the context that Kestrel would.</summary>
internal sealed class AcceptedConnection(Listener port, Connection client, ITlsConnectionFeature? tls) : DefaultConnectionContext("")
{
    private readonly TaskCompletionSource _closed = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly Dictionary<ServerCall, Task> _running = [];
    private bool _isDraining;

    public Machine Machine => port.Machine;

    public Task Closed => _closed.Task;

    /// <returns>Null: the call is refused.</returns>
    public ServerCall? Serve(ClientCall call, Metadata headers, TimeSpan? timeout, List<byte[]?> requests)
    {
        if (_isDraining || Closed.IsCompleted)
        {
            client.ToClient(() => call.End(Connection.NeverSent(new IOException("the server is going away")), []));
            return null;
        }
        Machine.ServedCalls++;
        DefaultHttpContext http = new();
        http.Features.Set(Features.Get<ClientConnection>());
        http.Features.Set(tls);
        foreach (Metadata.Entry header in headers)
        {
            string value = header.IsBinary ? Convert.ToBase64String(header.ValueBytes) : header.Value;
            http.Request.Headers[header.Key] = StringValues.Concat(http.Request.Headers[header.Key], value);
        }
        http.Request.Headers[FormatVersionHeaderHandler.HeaderName] = client.Settings.FormatVersion?.ToString(CultureInfo.InvariantCulture);

        ServerCall served = new(call, http, headers, timeout, Machine);
        requests.ForEach(served.Requests.Add);
        if (RunAsync(served, http) is { IsCompleted: false } running)
            _running.Add(served, running);
        return served;
    }

    public async Task DrainAsync(CancellationToken cutShort)
    {
        _isDraining = true;
        client.ToClient(client.GoAway);
        await Task.WhenAll(_running.Values).WaitAsync(cutShort).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Abort();
    }

    public override void Abort(ConnectionAbortedException abortReason)
    {
        if (!_closed.TrySetResult())
            return;
        base.Abort(abortReason);
        foreach (ServerCall call in _running.Keys)
            call.Abort();
        client.ToClient(client.Reset);
    }

    private async Task RunAsync(ServerCall call, HttpContext http)
    {
        Task handled = Task.CompletedTask;
        Task HandleAsync(HttpContext _) => Task.WhenAny([handled = port.HandleAsync(call)]);
        await CallMemoryTracker.WithTracking(port: null, HandleAsync, (_, why) => handled = Task.FromException(why))(http)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        // The node's guard lets no other exception through.
        RpcException? failure = (RpcException?)handled.Exception?.InnerException;
        call.End(failure?.Status ?? call.Status, failure?.Trailers ?? []);
        _running.Remove(call);
    }
}
