using System.Globalization;

namespace Regatta.Protocol.Channels;

/// <summary>
/// An HTTP handler that adds this node's wire version as a header to each request to another site. That site rejects the request if
/// its own version differs. Thread-safe.
/// </summary>
internal sealed class FormatVersionHeaderHandler(int version, HttpMessageHandler inner) : DelegatingHandler(inner)
{
    public const string HeaderName = "regatta-format-version";

    private readonly string _version = version.ToString(CultureInfo.InvariantCulture);

    protected override Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken)
    {
        request.Headers.TryAddWithoutValidation(HeaderName, _version);
        return base.SendAsync(request, cancellationToken);
    }
}
