using System.Net;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Api.Transport;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>An HTTP request to a node. Disposing the response before its end closes the connection; otherwise that is reused.</summary>
/// <param name="taken">The client's ports of the connections that are busy or closed.</param>
internal sealed class HttpCall(HashSet<int> taken) : HttpResponseFeature, IHttpMaxRequestBodySizeFeature
{
    private readonly System.IO.Pipelines.Pipe _body = new(new(pauseWriterThreshold: 0));
    private readonly CancellationTokenSource _closed = new();
    private bool _hasStarted;

    public override bool HasStarted => _hasStarted;

    public bool IsReadOnly => false;

    public long? MaxRequestBodySize { get; set; }

    public async Task<HttpResponseMessage> SendAsync(
        HttpRequestMessage request, RequestDelegate serve, ClientConnections connections, CancellationToken token)
    {
        DefaultHttpContext http = new() { RequestAborted = _closed.Token, Connection = { RemoteIpAddress = IPAddress.Loopback } };
        http.Connection.RemotePort = Enumerable.Range(1, IPEndPoint.MaxPort).First(taken.Add);
        http.Features.Set<IHttpResponseFeature>(this);
        http.Features.Set<IHttpMaxRequestBodySizeFeature>(this);
        http.Features.Set<IHttpRequestFeature>(new HttpRequestFeature
        {
            Method = request.Method.Method,
            RawTarget = request.RequestUri!.PathAndQuery,
            QueryString = request.RequestUri.Query,
            Body = request.Content is { } content ? await content.ReadAsStreamAsync(token) : Stream.Null,
        });
        foreach ((string name, IEnumerable<string> values) in request.Headers)
            http.Request.Headers[name] = values.ToArray();
        http.Response.Body = _body.Writer.AsStream();
        _ = connections.ServeAsync(new DefaultConnectionContext(), async connection =>
        {
            http.Features.Set(connection.Features.Get<ClientConnection>());
            Task served = await Task.WhenAny([serve(http)]);
            if (!_closed.IsCancellationRequested)
                taken.Remove(http.Connection.RemotePort);
            await _body.Writer.CompleteAsync(served.Exception);
        });

        using (token.Register(_closed.Cancel))
            _body.Reader.AdvanceTo((await _body.Reader.ReadAsync(token)).Buffer.Start);
        _hasStarted = true;
        Response response = new(_closed) { StatusCode = (HttpStatusCode)StatusCode, Content = new StreamContent(_body.Reader.AsStream()) };
        foreach (var (name, values) in Headers)
            response.Headers.TryAddWithoutValidation(name, values.ToArray());
        return response;
    }

    private sealed class Response(CancellationTokenSource closed) : HttpResponseMessage
    {
        protected override void Dispose(bool disposing)
        {
            closed.Cancel();
            base.Dispose(disposing);
        }
    }
}
