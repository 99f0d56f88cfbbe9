using System.Net;

namespace Regatta.Protocol.Channels;

/// <summary>
/// An HTTP handler that reports a connection error if a request fails before its body is sent, so that callers know it is safe to retry.
/// .NET does not distinguish such failures from others. They occur when a node that is shutting down closes a new connection. See
/// <c>BrokenCall.NeverSent</c>. Thread-safe.
/// </summary>
internal sealed class UnsentRequestDetector(HttpMessageHandler inner) : DelegatingHandler(inner)
{
    protected override async Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken)
    {
        SendTrackingContent body = new(request.Content!);
        request.Content = body;
        try
        {
            return await base.SendAsync(request, cancellationToken).ConfigureAwait(false);
        }
        catch (HttpRequestException e) when (!BrokenCall.IsConnectFailure(e) && body.TryAbortBeforeSend())
        {
            throw new HttpRequestException(HttpRequestError.ConnectionError, e.Message, e);
        }
    }

    /// <summary>
    /// Wraps a request body to track whether sending has begun. If it has not, <c>TryAbortBeforeSend</c> ensures that the body is never
    /// sent.
    /// </summary>
    private sealed class SendTrackingContent : HttpContent
    {
        private readonly HttpContent _content;
        private SendState _state;

        public SendTrackingContent(HttpContent content)
        {
            _content = content;
            Headers.ContentType = content.Headers.ContentType;
        }

        /// <summary>Whether sending the body has yet to begin, has begun, or was ruled out because the request failed first.</summary>
        private enum SendState
        {
            NotStarted,
            Started,
            Aborted,
        }

        public bool TryAbortBeforeSend() =>
            Interlocked.CompareExchange(ref _state, SendState.Aborted, SendState.NotStarted) == SendState.NotStarted;

        protected override Task SerializeToStreamAsync(Stream stream, TransportContext? context) =>
            SerializeToStreamAsync(stream, context, CancellationToken.None);

        protected override Task SerializeToStreamAsync(Stream stream, TransportContext? context, CancellationToken cancellationToken)
        {
            if (Interlocked.CompareExchange(ref _state, SendState.Started, SendState.NotStarted) == SendState.Aborted)
                return Task.FromException(new IOException("the call has failed already"));
            return _content.CopyToAsync(stream, context, cancellationToken);
        }

        protected override bool TryComputeLength(out long length)
        {
            length = 0;
            return false;
        }

        protected override void Dispose(bool disposing)
        {
            if (disposing)
                _content.Dispose();
            base.Dispose(disposing);
        }
    }
}
