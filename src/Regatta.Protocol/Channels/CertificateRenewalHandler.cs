using Regatta.Security;

namespace Regatta.Protocol.Channels;

/// <summary>
/// An HTTP handler that switches to new connections when the TLS certificates are reloaded. Requests in flight finish on the old
/// connections, which close once they are idle. Thread-safe.
/// </summary>
internal sealed class CertificateRenewalHandler(CertificateStore store, Func<Certificates, SocketsHttpHandler> createHandler)
    : HttpMessageHandler
{
    private readonly Lock _gate = new();
    private Certificates? _invokerCertificates;
    private HttpMessageInvoker? _invoker;

    protected override Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken) =>
        GetInvoker().SendAsync(request, cancellationToken);

    protected override void Dispose(bool disposing)
    {
        if (disposing)
            _invoker?.Dispose();
        base.Dispose(disposing);
    }

    private HttpMessageInvoker GetInvoker()
    {
        Certificates certificates = store.Current;
        lock (_gate)
        {
            if (_invoker is null || _invokerCertificates != certificates)
                (_invokerCertificates, _invoker) = (certificates, new HttpMessageInvoker(createHandler(certificates)));
            return _invoker;
        }
    }
}
