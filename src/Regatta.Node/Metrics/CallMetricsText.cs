using System.Globalization;
using System.Text;
using Grpc.Core;
using Regatta.Api.Transport;

namespace Regatta.Node.Metrics;

/// <summary>Writes <see cref="CallStatistics"/> in Prometheus' text format, with the same names as Go Regatta's gRPC metrics.</summary>
internal static class CallMetricsText
{
    public static void Write(CallStatistics calls, StringBuilder text)
    {
        MethodStatistics[] methods = [.. calls.Methods];
        PrometheusText.Header(text, "grpc_server_started_total", "counter", "Calls started.");
        foreach (MethodStatistics method in methods)
            text.Append(CultureInfo.InvariantCulture, $"grpc_server_started_total{{{Labels(method)}}} {method.StartedCount}\n");
        PrometheusText.Header(text, "grpc_server_handled_total", "counter", "Calls completed, by status code.");
        foreach (MethodStatistics method in methods)
        {
            foreach (StatusCode code in Enum.GetValues<StatusCode>().Where(code => method.HandledCount(code) > 0))
                text.Append(CultureInfo.InvariantCulture,
                    $"grpc_server_handled_total{{{Labels(method)},grpc_code=\"{code}\"}} {method.HandledCount(code)}\n");
        }
        PrometheusText.Header(text, "grpc_server_handling_seconds", "histogram", "Time from the last byte of a request to its status.");
        foreach (MethodStatistics method in methods.Where(method => method.StartedCount > 0))
            method.Durations.Write(text, "grpc_server_handling_seconds", Labels(method));
    }

    private static string Labels(MethodStatistics method) => $"grpc_service=\"{method.Service}\",grpc_method=\"{method.Name}\"";
}
