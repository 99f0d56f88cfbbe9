using System.Net;
using System.Net.Sockets;
using System.Text;
using System.Text.Json;
using Grpc.Core;
using Microsoft.Extensions.Logging.Abstractions;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Security;
using Regatta.Security.Connections;

namespace Regatta.Cli.Commands;

/// <summary>
/// Diagnoses an endpoint that accepts connections but does not answer gRPC. If it is a node's HTTP port, asks the node for the correct
/// client port.
/// </summary>
internal static class WrongPortDiagnosis
{
    private const int MaxReplyBytes = 1 << 16;

    /// <summary>Whether a wrong port could explain the error. False if nothing listens at the endpoint, or if it timed out.</summary>
    public static bool AppliesTo(RegattaException e) =>
        e is { Kind: FailureKind.Unreachable, InnerException: RpcException { Status.DebugException: { } cause } }
        && cause.GetBaseException()
            is not (SocketException { SocketErrorCode: not SocketError.ConnectionReset } or OperationCanceledException);

    public static async Task<CommandException> DiagnoseAsync(RegattaException e, ClientOptions options, CancellationToken token)
    {
        Endpoint endpoint = options.Endpoints[0];
        return await QueryClientUrlsAsync(endpoint, options, token) switch
        {
            null => new(ExitCode.Unreachable, e.Message, $"check that this is {CliErrorPrinter.ClientPortHint}, and check the TLS options"),
            var urls => new(ExitCode.Unreachable, $"{endpoint} is an HTTP port, but this command needs the client port (gRPC)",
                urls.Length > 0
                    ? $"use --endpoints {UntrustedText.ShellQuote(string.Join(',', urls))}"
                    : $"use {CliErrorPrinter.ClientPortHint}"),
        };
    }

    /// <returns>The site's client URLs. Empty if access is denied, and null if the endpoint is not a node's HTTP port.</returns>
    private static async Task<string[]?> QueryClientUrlsAsync(Endpoint endpoint, ClientOptions options, CancellationToken token)
    {
        CertificateStore store = options.Certificates is { } files
            ? new(files, options.Clock, NullLogger.Instance)
            : CertificateStore.OfSystem;
        using SocketsHttpHandler handler = HttpHandlers.Create(HttpsProxy.FromEnvironment);
        handler.SslOptions = store.Current.ForClient(endpoint.Host);
        using HttpClient http = new(handler) { Timeout = options.ConnectTimeout, MaxResponseContentBufferSize = MaxReplyBytes };
        string scheme = endpoint.UsesTls ?? options.Certificates is not null ? Uri.UriSchemeHttps : Uri.UriSchemeHttp;
        try
        {
            // Do not send the user's access token, because the port may belong to another program.
            using StringContent body = new("{}", Encoding.UTF8, "application/json");
            using HttpResponseMessage reply =
                await http.PostAsync(new Uri($"{scheme}://{endpoint}/regatta.v1.Cluster/MemberList"), body, token);
            return reply.StatusCode switch
            {
                HttpStatusCode.OK => ParseClientUrls(JsonElement.Parse(await reply.Content.ReadAsStringAsync(token))),
                HttpStatusCode.Unauthorized or HttpStatusCode.Forbidden => [],
                _ => null,
            };
        }
        catch (Exception e) when (!token.IsCancellationRequested && e
            is HttpRequestException or OperationCanceledException or JsonException or InvalidOperationException or KeyNotFoundException)
        {
            return null;
        }
    }

    private static string[] ParseClientUrls(JsonElement reply) =>
    [
        .. reply.GetProperty("members").EnumerateArray()
            .SelectMany(static member => member.TryGetProperty("clientURLs", out JsonElement urls) ? urls.EnumerateArray().ToArray() : [])
            .Select(static url => url.ToString()).Where(static url => !url.Any(char.IsControl)),
    ];
}
