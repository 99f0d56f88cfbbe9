using System.Globalization;
using System.Net.Http.Headers;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Security.Connections;
using Regatta.Server.Features.Releases.Judging;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Options;

namespace Regatta.Server.Features.Releases.Webhooks;

/// <summary>Posts release events to the webhook that a release plan configures. Thread-safe.</summary>
internal sealed partial class WebhookClient(HttpClient http, ServerOptions options, TimeProvider time, ILogger<WebhookClient> logger)
{
    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(15);

    /// <summary>Posts the undelivered release events to the webhook in order, and stops at the first failure.</summary>
    /// <returns>A cursor that records how far delivery got, and the failure if there was one.</returns>
    public async Task<WebhookCursor> SendAsync(Decision decision, CancellationToken cancellationToken)
    {
        WebhookCursor cursor = decision.Webhook;
        foreach (ReleaseEvent entry in WebhookQueue.UndeliveredEvents(decision))
        {
            Release release = ReleaseNames.Find(decision.Releases, decision.Log, entry.Release);
            if (await PostAsync(decision, WebhookMessage.FromEvent(decision.Table, entry, release), cancellationToken) is { } problem)
            {
                LogFailed(decision.Table, entry.Sequence, problem);
                return new WebhookCursor(cursor) { Problem = problem };
            }

            cursor = WebhookQueue.Advance(cursor, entry);
        }

        return cursor;
    }

    /// <returns>Null if the receiver accepted the message, otherwise a description of the failure.</returns>
    private async Task<string?> PostAsync(Decision decision, WebhookMessage message, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(RequestTimeout, time, cancellationToken);
        try
        {
            byte[][] secrets = WebhookSecrets.Read(options, decision.Table);
            long now = time.GetUtcNow().ToUnixTimeSeconds();
            using HttpRequestMessage request = PlanHttpHandler.CreateRequest(decision, HttpMethod.Post, new Uri(decision.Plan.Webhook.Url));
            request.Content = new StringContent(message.Body, new MediaTypeHeaderValue("application/json"));
            request.Headers.Add("webhook-id", message.Id);
            request.Headers.Add("webhook-timestamp", now.ToString(CultureInfo.InvariantCulture));
            request.Headers.Add("webhook-signature", message.Sign(secrets, now));
            using HttpResponseMessage response = await http.SendAsync(request, HttpCompletionOption.ResponseHeadersRead, limit.Token);
            return response.IsSuccessStatusCode ? null : $"the receiver returned {(int)response.StatusCode} instead of 2xx";
        }
        catch (ServerException e)
        {
            return e.Message;
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return $"the receiver did not answer within {RequestTimeout.TotalSeconds} seconds";
        }
        catch (Exception e) when (!cancellationToken.IsCancellationRequested)
        {
            // Catch everything, because an exception would restart the release controller, and the bake time would start over. Do not
            // report the exception's message, which can reveal the URL or the response.
            return $"the receiver cannot be reached: {DescribeFailure(e)}";
        }
    }

    private static string DescribeFailure(Exception e) => (e as HttpRequestException)?.HttpRequestError switch
    {
        _ when e.InnerException is ConnectException failure => failure.Message,
        HttpRequestError.SecureConnectionError => "the TLS handshake failed",
        _ => "no valid HTTP response",
    };

    [LoggerMessage(LogLevel.Warning, "Webhook delivery of table {Table} failed at event {Sequence}; the node tries again: {Reason}")]
    private partial void LogFailed(string table, long sequence, string reason);
}
