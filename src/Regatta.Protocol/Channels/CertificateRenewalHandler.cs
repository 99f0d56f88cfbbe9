using Regatta.Security;

namespace Regatta.Protocol.Channels;

/// <summary>
/// An HTTP handler that switches to new connections when the TLS certificates are reloaded. Requests in flight finish on the old
/// connections, which close once they are idle. Thread-safe.
/// </summary>
internal sealed class CertificateRenewalHandler(CertificateStore store, Func<Certificates, SocketsHttpHandler> open) : HttpMessageHandler
{
    private readonly Lock _gate = new();
    private Certificates? _used;
    private HttpMessageInvoker? _invoker;

    protected override Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken) =>
        Current().SendAsync(request, cancellationToken);

    protected override void Dispose(bool disposing)
    {
        if (disposing)
            _invoker?.Dispose();
        base.Dispose(disposing);
    }

    private HttpMessageInvoker Current()
    {
        Certificates newest = store.Current;
        lock (_gate)
        {
            if (_invoker is null || _used != newest)
                (_used, _invoker) = (newest, new HttpMessageInvoker(open(newest)));
            return _invoker;
        }
    }
}
