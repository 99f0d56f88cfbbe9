using Grpc.Core;
using Grpc.Core.Interceptors;

namespace Regatta.Protocol.Channels;

/// <summary>Sends each unary call to its method's dry run, such as <c>KV/TxnDryRun</c>. The reply is empty. Thread-safe.</summary>
/// <remarks>An older node would ignore a header or a field, and make the change. It refuses an unknown method.</remarks>
internal sealed class DryRunInterceptor : Interceptor
{
    public const string MethodSuffix = "DryRun";

    public static CallInvoker Wrap(CallInvoker invoker) => invoker.Intercept(new DryRunInterceptor());

    public override AsyncUnaryCall<TResponse> AsyncUnaryCall<TRequest, TResponse>(
        TRequest request, ClientInterceptorContext<TRequest, TResponse> context,
        AsyncUnaryCallContinuation<TRequest, TResponse> continuation)
    {
        Method<TRequest, TResponse> real = context.Method;
        Method<TRequest, TResponse> dryRun =
            new(real.Type, real.ServiceName, real.Name + MethodSuffix, real.RequestMarshaller, real.ResponseMarshaller);
        return continuation(request, new(dryRun, context.Host, context.Options));
    }
}
