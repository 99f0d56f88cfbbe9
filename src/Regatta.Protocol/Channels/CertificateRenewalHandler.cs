using Regatta.Security;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Sends requests over connections that were made with the newest certificates. After the certificates changed, requests under way end on
/// their former connections, which then close because they are idle. Thread-safe.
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
