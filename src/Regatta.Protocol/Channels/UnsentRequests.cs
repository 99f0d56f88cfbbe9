using System.Net;

namespace Regatta.Protocol.Channels;

/// <summary>
/// An HTTP handler that reports a connection error if a request fails before its body is sent, so that callers know it is safe to retry.
/// .NET does not distinguish such failures from others. They occur when a node that is shutting down closes a new connection. See
/// <c>BrokenCall.NeverSent</c>. Thread-safe.
/// </summary>
internal sealed class UnsentRequests(HttpMessageHandler inner) : DelegatingHandler(inner)
{
    protected override async Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken)
    {
        Body body = new(request.Content!);
        request.Content = body;
        try
        {
            return await base.SendAsync(request, cancellationToken).ConfigureAwait(false);
        }
        catch (HttpRequestException e) when (!BrokenCall.HadNoConnection(e) && body.TryWithdraw())
        {
            throw new HttpRequestException(HttpRequestError.ConnectionError, e.Message, e);
        }
    }

    /// <summary>
    /// Wraps a request body to track whether sending has begun. If it has not, <c>TryWithdraw</c> ensures that the body is never sent.
    /// </summary>
    private sealed class Body : HttpContent
    {
        private readonly HttpContent _messages;
        private State _state;

        public Body(HttpContent messages)
        {
            _messages = messages;
            Headers.ContentType = messages.Headers.ContentType;
        }

        /// <summary>Whether sending the body has yet to begin, has begun, or was ruled out because the request failed first.</summary>
        private enum State
        {
            Waiting,
            Begun,
            Withdrawn,
        }

        public bool TryWithdraw() => Interlocked.CompareExchange(ref _state, State.Withdrawn, State.Waiting) == State.Waiting;

        protected override Task SerializeToStreamAsync(Stream stream, TransportContext? context) =>
            SerializeToStreamAsync(stream, context, CancellationToken.None);

        protected override Task SerializeToStreamAsync(Stream stream, TransportContext? context, CancellationToken cancellationToken) =>
            Interlocked.CompareExchange(ref _state, State.Begun, State.Waiting) == State.Withdrawn
                ? Task.FromException(new IOException("the call has failed already"))
                : _messages.CopyToAsync(stream, context, cancellationToken);

        protected override bool TryComputeLength(out long length)
        {
            length = 0;
            return false;
        }

        protected override void Dispose(bool disposing)
        {
            if (disposing)
                _messages.Dispose();
            base.Dispose(disposing);
        }
    }
}
