using System.Globalization;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Transport;

namespace Regatta.Api.Http;

internal sealed class JsonCallContext(HttpContext http, string method, DateTimeOffset now)
    : HttpCallContext(http, method, DeadlineOf(http, now))
{
    protected override string PeerCore => $"{Http.Connection.RemoteIpAddress}:{Http.Connection.RemotePort}";

    private static DateTime DeadlineOf(HttpContext http, DateTimeOffset now)
    {
        string? timeout = http.Request.Headers["connect-timeout-ms"];
        if (!long.TryParse(timeout, NumberStyles.None, CultureInfo.InvariantCulture, out long milliseconds))
            return DateTime.MaxValue;
        return milliseconds < int.MaxValue ? now.UtcDateTime.AddMilliseconds(milliseconds) : DateTime.MaxValue;
    }
}
