using System.Net;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Tells a request that has failed before its first message was written from one that may have arrived. .NET does not, for example if a
/// node that stops closes a new connection before its first call. See <see cref="BrokenCall.NeverSent"/>. Thread-safe.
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

    /// <summary>The messages of a call. Either their writing begins or they are withdrawn, never both.</summary>
    private sealed class Body : HttpContent
    {
        private readonly HttpContent _messages;
        private State _state;

        public Body(HttpContent messages)
        {
            _messages = messages;
            Headers.ContentType = messages.Headers.ContentType;
        }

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
