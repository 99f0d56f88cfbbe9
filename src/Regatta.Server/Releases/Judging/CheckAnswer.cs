using System.Globalization;
using System.Text.Json;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Judging;

/// <summary>What the response of an external check means. Pure.</summary>
/// <param name="Remedy">What to do about a check that does not work; null: it works, whatever its verdict.</param>
internal sealed record CheckAnswer(ReleaseVerdict Verdict, string Detail, string? Remedy = null)
{
    public static CheckAnswer Unusable(string detail, string remedy) => new(ReleaseVerdict.Unknown, detail, remedy);

    public static CheckAnswer OfHttp(int status) => (status / 100) switch
    {
        2 => new(ReleaseVerdict.Pass, $"returned {status}"),
        5 => new(ReleaseVerdict.Fail, $"returned {status}"),
        _ => Unusable($"returned {status}", "use a URL that returns 2xx when healthy and 5xx when not, without a redirect"),
    };

    public static CheckAnswer OfPrometheus(int status, byte[] body)
    {
        try
        {
            JsonElement root = JsonElement.Parse(body);
            if (root.TryGetProperty("error", out JsonElement error))
                return Unusable($"was refused: {error}", "correct the query");
            JsonElement data = root.GetProperty("data");
            JsonElement result = data.GetProperty("result");
            return data.GetProperty("resultType").GetString() switch
            {
                "scalar" => OfSamples([result]),
                "vector" => OfSamples(result.EnumerateArray().Select(static series => series.GetProperty("value"))),
                var type => Unusable($"returned a {type}", "use a query that returns an instant vector or a scalar"),
            };
        }
        catch (Exception e) when (e is JsonException or KeyNotFoundException or InvalidOperationException or FormatException)
        {
            return Unusable($"returned {status} without a query result", "use the server's base URL, such as http://prometheus:9090");
        }
    }

    /// <param name="samples">Each is [time, "value"].</param>
    private static CheckAnswer OfSamples(IEnumerable<JsonElement> samples)
    {
        double[] values = [.. samples.Select(static sample => double.Parse(
            sample.EnumerateArray().Last().ToString().Replace("Inf", "Infinity", StringComparison.Ordinal), CultureInfo.InvariantCulture))];
        return values.Contains(0) ? new(ReleaseVerdict.Fail, "returned 0")
            : values.Length == 0 ? new(ReleaseVerdict.Unknown, "returned no data")
            : values.Any(double.IsNaN) ? new(ReleaseVerdict.Unknown, "returned NaN")
            : new(ReleaseVerdict.Pass, "holds");
    }
}
