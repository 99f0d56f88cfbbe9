using Regatta.Protocol.Peer;
using Regatta.Security.Connections;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Judging;

/// <summary>
/// Sends the requests of release plans through the node's host filter. Requests to <see cref="PlanUrls.IsExempt">exempt hosts</see> have
/// connections of their own, because the filter sees only new connections, and another plan could reuse them. Thread-safe.
/// </summary>
internal sealed class PlanHttpHandler(OutboundHostFilter filter, Func<OutboundHostFilter, HttpMessageHandler> createHandler)
    : HttpMessageHandler
{
    private static readonly HttpRequestOptionsKey<bool> ExemptKey = new("regatta-exempt-host");

    private readonly HttpMessageInvoker _limited = new(createHandler(filter));
    private readonly HttpMessageInvoker _exempt = new(createHandler(filter.WithOpenDefault()));

    public static HttpRequestMessage CreateRequest(Decision decision, HttpMethod method, Uri url)
    {
        HttpRequestMessage request = new(method, url) { Headers = { Authorization = UrlCredentials.ToBasicAuth(url) } };
        request.Options.Set(ExemptKey, PlanUrls.IsExempt(decision, url.Host));
        return request;
    }

    protected override Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken)
    {
        _ = request.Options.TryGetValue(ExemptKey, out bool isExempt);
        return (isExempt ? _exempt : _limited).SendAsync(request, cancellationToken);
    }

    protected override void Dispose(bool disposing)
    {
        if (disposing)
        {
            _limited.Dispose();
            _exempt.Dispose();
        }

        base.Dispose(disposing);
    }
}
