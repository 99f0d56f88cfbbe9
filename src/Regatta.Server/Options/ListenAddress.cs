using System.Diagnostics.CodeAnalysis;
using System.Net;

namespace Regatta.Server.Options;

/// <summary>
/// An address to listen on: <c>http://IP:PORT</c> or <c>https://IP:PORT</c>. The name localhost means 127.0.0.1; with
/// port 0 the system chooses one.
/// </summary>
/// <param name="Address">Address of the interface; 0.0.0.0 or [::] for all of them.</param>
/// <param name="Port">0 to 65535.</param>
public sealed record ListenAddress(IPAddress Address, int Port)
{
    internal const string ExpectedFormat =
        "http://ADDRESS:PORT or https://ADDRESS:PORT with a numeric address or localhost, such as http://127.0.0.1:8443";

    public bool IsLoopback => IPAddress.IsLoopback(Address);

    /// <summary>Whether the port uses TLS, with the node's certificate. Requesting TLS without a certificate is an error.</summary>
    public bool UsesTls { get; init; }

    public IPEndPoint EndPoint => new(Address, Port);

    public override string ToString() => (UsesTls ? "https://" : "http://") + EndPoint;

    public static bool TryParse(string text, [NotNullWhen(true)] out ListenAddress? address, [NotNullWhen(false)] out string? error)
    {
        address = null;
        error = null;
        if (!Uri.TryCreate(text, UriKind.Absolute, out Uri? uri) || uri.PathAndQuery != "/" || uri.UserInfo.Length > 0)
            error = "must be " + ExpectedFormat;
        else if (uri.Scheme is not ("http" or "https"))
            error = "must be " + ExpectedFormat;
        else if (uri.Host == "localhost")
            address = new ListenAddress(IPAddress.Loopback, uri.Port) { UsesTls = uri.Scheme == "https" };
        else if (IPAddress.TryParse(uri.Host.Trim('[', ']'), out IPAddress? ip))
            address = new ListenAddress(ip, uri.Port) { UsesTls = uri.Scheme == "https" };
        else
            error = "must be " + ExpectedFormat;
        return address is not null;
    }
}
